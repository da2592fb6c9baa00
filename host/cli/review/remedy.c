/* SPDX-License-Identifier: Apache-2.0 */
/* Adds the field, its position and a remedy to the errors of the parser and of the
 * validation. */
#include "cli/review/review.h"

struct review_remedy {
    const char *part, *names, *text;
};

static const struct review_remedy *remedy_find(const char *message, bool of_validation)
{
    static const struct review_remedy remedies[] = {
#define R(part, names, text) { part, names, text },
#include "cli/review/remedies.tbl.h"
#undef R
    };

    for (size_t i = 0; i < NM_COUNT(remedies); i++)
        if (nm_empty(remedies[i].names) != of_validation &&
            nm_find_text(message, remedies[i].part))
            return &remedies[i];
    return NULL;
}

const char *review_find_remedy(const char *message)
{
    const struct review_remedy *remedy = remedy_find(message, false);

    return remedy ? remedy->text : NULL;
}

/* ---- errors of the parser ---------------------------------------------------------- */
static const struct hcl_place *diag_find_place(const struct job_review *review,
                                               const struct hcl_diag *diag)
{
    for (uint32_t i = 0; i < review->places.n; i++) {
        const struct hcl_place *place = review->places.v[i];

        if (place->name && nm_streq(place->range.file, diag->range.file) &&
            place->range.start.byte <= diag->range.start.byte &&
            diag->range.start.byte < place->range.end.byte)
            return place;
    }
    return NULL;
}

static const char *field_describe_type(const struct nomad_field *field)
{
    switch (field->kind) {
    case NM_K_BOOL:
        return "true or false";
    case NM_K_INT:
    case NM_K_UINT:
        return nm_has_suffix(nm_s(field->api), "MB")
                   ? "a number of MiB without a unit, such as 512"
                   : "a whole number without a unit";
    case NM_K_DURATION:
        return "a text with the unit ms, s, m or h, such as \"30s\" or \"24h\"";
    case NM_K_STRING:
        return "one text in quotes";
    case NM_K_STRINGS:
    case NM_K_INTS:
        return "a list in brackets, with commas between its items";
    default:
        return "a map, such as { NAME = \"value\" }";
    }
}

/* Returns the remedy for a value of the wrong type, or NULL. */
static const char *place_describe_type(struct nm_arena *arena,
                                       const struct hcl_place *place)
{
    if (!place->schema)
        return "Write one text in quotes; jsonencode() converts a list or a map.";
    if (place->schema == &nm_port_schema && nm_streq(place->name, "static"))
        return "Write the port of the node in static, and the port of the container in "
               "to. Each is a number or var.NAME.";
    for (uint32_t i = 0; i < place->schema->n; i++) {
        const struct nomad_field *field = nm_row(place->schema, i);

        if (nm_streq(field->name, place->name))
            return nm_arena_printf(arena, "Write %s (%s).", field_describe_type(field),
                                   nm_s(field->doc));
    }
    return NULL;
}

static const char *diag_find_remedy(struct cli *cli, const struct hcl_diag *diag,
                                    const struct hcl_place *place)
{
    const char *remedy = review_find_remedy(
        nm_arena_printf(cli->arena, "%s; %s", diag->summary, diag->detail));

    /* The members of a header block have no place. */
    if (!remedy && !place && strstr(diag->detail, "list of string required"))
        return "Write a list in brackets, also for one value: NAME = [\"value\"].";
    if (remedy || !place)
        return remedy;
    if ((nm_has_prefix(diag->summary, "Unsuitable value") &&
         !strstr(diag->detail, "must be known")) ||
        nm_has_prefix(diag->summary, "Incorrect attribute"))
        return place_describe_type(cli->arena, place);
    if (strstr(diag->detail, "not expected here") && cli_find_place(cli, place->name))
        return nm_arena_printf(cli->arena, "\"%s\" belongs in %s", place->name,
                               cli_find_place(cli, place->name));
    return NULL;
}

void review_explain_syntax(const struct job_review *review, const struct hcl_diags *diags)
{
    for (size_t i = 0; i < diags->n; i++) {
        const struct hcl_diag *diag = &diags->v[i];
        const struct hcl_place *place = diag_find_place(review, diag);
        const char *remedy = diag_find_remedy(review->cli, diag, place);

        if (!remedy || diag->severity != HCL_ERROR)
            continue;
        if (!diag->range.file) {
            fprintf(stderr, "\n==> %s: %s:\n    %s\n", review->file, diag->summary,
                    remedy);
            continue;
        }
        fprintf(stderr, "\n==> %s:%d:%d:", diag->range.file, diag->range.start.line,
                diag->range.start.col);
        if (place)
            fprintf(stderr, " %s:", place->name);
        fprintf(stderr, "\n    %s\n", remedy);
        if (diags->first_only) /* Later syntax errors are usually consequences. */
            return;
    }
}

/* ---- errors of the validation ------------------------------------------------------ */
/* Returns false if the message is about another group or task. */
static bool message_can_mean(struct nm_arena *arena, const char *message,
                             const struct job_setting *setting)
{
    const char *group_text, *task_text;

    if (!setting->group || !nm_has_prefix(message, "Task group "))
        return true;
    group_text = nm_arena_printf(
        arena, "Task group %s validation failed: ", nm_s(setting->group->name));
    if (!nm_has_prefix(message, group_text))
        return false;
    message += strlen(group_text);
    if (!setting->task || !nm_has_prefix(message, "Task ") ||
        nm_has_prefix(message, "Task group ") || !strstr(message, " validation failed: "))
        return true;
    task_text =
        nm_arena_printf(arena, "Task %s validation failed: ", nm_s(setting->task->name));
    return nm_has_prefix(message, task_text);
}

/* Returns the innermost block that contains both settings, or that is one of them. */
static const struct job_setting *settings_find_common(const struct job_setting *left,
                                                      const struct job_setting *right)
{
    for (; left; left = left->parent)
        for (const struct job_setting *block = right; block; block = block->parent)
            if (block == left)
                return block;
    return right;
}

/* Returns the setting that a message is about. If the setting is missing, or the message
 * fits several, returns the block around them. */
static const struct job_setting *message_find_setting(const struct job_review *review,
                                                      const char *message,
                                                      const char *names)
{
    struct nm_arena *arena = review->cli->arena;
    const char *dot = strrchr(names, '.');
    const char *block = dot ? nm_arena_strn(arena, names, (size_t)(dot - names)) : names;
    const struct job_setting *any = NULL, *quoted = NULL;

    for (uint32_t i = 0; i < review->settings.n; i++) {
        const struct job_setting *setting = review->settings.v[i];

        if (!setting_is(setting, block) || !message_can_mean(arena, message, setting))
            continue;
        if (dot && setting_find_child(setting, dot + 1))
            setting = setting_find_child(setting, dot + 1);
        any = settings_find_common(any, setting);
        if (setting->text && nm_find_text(message, nm_quoted(arena, setting->text)))
            quoted = settings_find_common(quoted, setting);
    }
    if (quoted)
        return quoted;
    return any ? any : review->settings.v[0];
}

/* Returns the only setting whose name and quoted value the message contains, or NULL. */
static const struct job_setting *message_find_quoted(const struct job_review *review,
                                                     const char *message)
{
    struct nm_arena *arena = review->cli->arena;
    const struct job_setting *found = NULL;

    /* Other messages can quote a stored job, and have their own remedy. */
    if (!strstr(message, " validation failed: "))
        return NULL;
    for (uint32_t i = 0; i < review->settings.n; i++) {
        const struct job_setting *setting = review->settings.v[i];

        if (nm_empty(setting->text) || nm_empty(setting->name) ||
            !nm_find_text(message, setting->name) ||
            !nm_find_text(message, nm_quoted(arena, setting->text)) ||
            !message_can_mean(arena, message, setting))
            continue;
        if (found)
            return NULL;
        found = setting;
    }
    return found;
}

void review_explain_rejection(const struct job_review *review, const char *text)
{
    nomad_strings messages = cli_split_errors(review->cli->arena, text);

    if (!cli_hints_enabled())
        return;
    for (uint32_t i = 0; review->settings.n && i < messages.n; i++) {
        const struct review_remedy *remedy = remedy_find(messages.v[i], true);
        const struct job_setting *quoted =
            remedy ? NULL : message_find_quoted(review, messages.v[i]);

        if (quoted)
            fprintf(stderr, "\n==> %s:\n    The error above is about this value.\n",
                    setting_locate(review, quoted));
        if (remedy)
            fprintf(stderr, "\n==> %s:\n    %s\n",
                    setting_locate(review, message_find_setting(review, messages.v[i],
                                                                remedy->names)),
                    remedy->text);
    }
}
