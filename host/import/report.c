/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the differences between the input and the jobs, and formats them. A report
 * names fields and never shows their values, which can be secrets. */
#include <ctype.h>
#include <fnmatch.h>

#include "import/input.h"

struct difference_rule {
    const char *name, *paths, *value;
    enum import_severity severity;
    const char *text;
};

/* A text of the report, with the places to which it applies. */
struct difference_entry {
    enum import_severity severity;
    const char *text;
    const char *risk; /* name for -accept-risks, or NULL */
    nomad_strings places;
};

static const struct difference_rule found_rules[] = {
#define FOUND(name, severity, text) { #name, NULL, NULL, IMPORT_##severity, text },
#define UNREAD_RISK(name, paths, value, severity, text)
#define UNREAD(paths, value, severity, text)
#include "import/differences.tbl.h"
#undef FOUND
#undef UNREAD
#undef UNREAD_RISK
};

static const struct difference_rule unread_rules[] = {
#define FOUND(name, severity, text)
#define UNREAD(paths, value, severity, text)                                             \
    { NULL, paths, value, IMPORT_##severity, text },
#define UNREAD_RISK(name, paths, value, severity, text)                                  \
    { #name, paths, value, IMPORT_##severity, text },
#include "import/differences.tbl.h"
#undef FOUND
#undef UNREAD
#undef UNREAD_RISK
};

/* Returns the name with which the user accepts a difference, or NULL if it is no risk. */
static const char *rule_format_risk(struct nm_arena *arena,
                                    const struct difference_rule *rule)
{
    char *name;

    if (rule->severity < IMPORT_DATA || rule->severity == IMPORT_INVALID)
        return NULL;
    assert(rule->name); /* the row must be UNREAD_RISK */
    name = nm_arena_str(arena, rule->name);
    for (char *at = name; *at; at++)
        *at = *at == '_' ? '-' : (char)tolower((unsigned char)*at);
    return name;
}

static void risks_add(struct nm_arena *arena, nomad_strings *risks, const char *name)
{
    if (name && !nm_strings_has(risks, name))
        nm_strings_push(arena, risks, name);
}

nomad_strings import_list_risks(struct nm_arena *arena)
{
    nomad_strings risks = { 0 };

    for (size_t i = 0; i < NM_COUNT(found_rules); i++)
        risks_add(arena, &risks, rule_format_risk(arena, &found_rules[i]));
    for (size_t i = 0; i < NM_COUNT(unread_rules); i++)
        risks_add(arena, &risks, rule_format_risk(arena, &unread_rules[i]));
    return risks;
}

void import_check_accepted_risks(struct import *import)
{
    nomad_strings known = import_list_risks(import->arena);

    for (uint32_t i = 0; i < import->accepted_risks.n; i++)
        if (!nm_strings_has(&known, import->accepted_risks.v[i]))
            import_report(import, NULL, DIFFERENCE_INVALID,
                          nm_arena_printf(import->arena,
                                          "-accept-risks: \"%s\" is not a risk. Omit the "
                                          "option to see the names.",
                                          import->accepted_risks.v[i]));
}

/* Returns the path that the user reads: "services.web.ports.0". */
static const char *input_format_path(const struct input *node)
{
    const char *parent = node->parent ? input_format_path(node->parent) : "";

    return nm_arena_printf(node->import->arena, "%s%s%.200s", parent, *parent ? "." : "",
                           node->key);
}

/* Replaces the characters that would end a comment or control a terminal. */
static const char *line_sanitize(char *line)
{
    for (char *at = line; *at; at++)
        if ((unsigned char)*at < ' ' || (unsigned char)*at > '~')
            *at = '?';
    return line;
}

static void report_add(struct import *import, const struct input *node,
                       const struct difference_rule *rule, const char *detail)
{
    const char *text =
        line_sanitize(nm_arena_printf(import->arena, "%s%s%s", rule->text,
                                      *rule->text && detail ? " " : "", nm_s(detail)));
    const char *risk = rule_format_risk(import->arena, rule);
    struct difference_entry *entry = NULL;
    const char *place;

    IMPORT_EACH (struct difference_entry, other, import->differences)
        if (other->severity == rule->severity && nm_streq(other->text, text) &&
            nm_streq(nm_s(other->risk), nm_s(risk)))
            entry = other;
    if (!entry) {
        entry = NM_GET(import->arena, struct difference_entry);
        *entry = (struct difference_entry){ .severity = rule->severity,
                                            .text = text,
                                            .risk = risk };
        nm_list_push(import->arena, &import->differences, entry);
    }
    if (risk && !nm_strings_has(&import->accepted_risks, risk))
        risks_add(import->arena, &import->open_risks, risk);
    import->severity = NM_MAX(import->severity, rule->severity);
    if (!node)
        return;
    place = line_sanitize(nm_arena_printf(import->arena, "%s:%u: %s", import->path,
                                          node->line, input_format_path(node)));
    if (!nm_strings_has(&entry->places, place))
        nm_strings_push(import->arena, &entry->places, place);
}

void import_report(struct import *import, const struct input *node,
                   enum difference difference, const char *detail)
{
    report_add(import, node, &found_rules[difference], detail);
}

void input_report(const struct input *node, enum difference difference)
{
    if (node)
        import_report(node->import, node, difference, NULL);
}

void input_reject(struct input *node, const char *remedy)
{
    input_consume(node);
    if (node)
        import_report(node->import, node, DIFFERENCE_INVALID, remedy);
}

/* Compares the parts of a pattern, from the last one, with a node and its ancestors. */
static bool input_matches(const struct input *node, const char *pattern, size_t length)
{
    const char *dot = memrchr(pattern, '.', length), *last = dot ? dot + 1 : pattern;
    char part[512];

    snprintf(part, sizeof part, "%.*s", (int)(pattern + length - last), last);
    for (char *rest = part, *name; node && (name = strsep(&rest, "|"));) {
        if (!dot && node->scope && fnmatch(name, node->scope, 0) == 0)
            return true;
        if (dot && fnmatch(name, node->key, 0) == 0)
            return input_matches(node->parent, pattern, (size_t)(dot - pattern));
    }
    return false;
}

static const struct difference_rule *input_find_rule(const struct input *node)
{
    for (size_t i = 0; i < NM_COUNT(unread_rules); i++) {
        const struct difference_rule *rule = &unread_rules[i];

        if ((!rule->value || nm_streq(rule->value, node->text)) &&
            input_matches(node, rule->paths, strlen(rule->paths)))
            return rule;
    }
    return NULL;
}

bool input_is_partly_read(const struct input *node)
{
    for (const struct input *child = node->first; child; child = child->next)
        if (input_is_partly_read(child))
            return true;
    return node->is_read;
}

/* Returns true if a field below the node is a risk of its own. */
static bool input_contains_risk(const struct input *node)
{
    if (nm_streq(node->scope, "unused"))
        return false;
    for (const struct input *child = node->first; child; child = child->next) {
        const struct difference_rule *rule = input_find_rule(child);

        if ((rule && rule->severity >= IMPORT_DATA) || input_contains_risk(child))
            return true;
    }
    return false;
}

static void input_report_below(const struct input *node,
                               const struct difference_rule *inherited)
{
    const struct difference_rule *rule;
    bool is_used;

    if (node->is_read || (node->is_found && node->kind != INPUT_SCALAR && !node->first))
        return;
    rule = input_find_rule(node);
    if (!rule)
        rule = inherited;
    is_used = input_is_partly_read(node);
    if (rule && is_used && rule->severity == IMPORT_SAME)
        rule = NULL; /* the node has an effect, so its other fields can have one, too */
    if (rule && !is_used && !input_contains_risk(node))
        report_add(node->import, node, rule, NULL);
    else if (!rule && (!node->first || (node->scope && !is_used)))
        input_report(node, DIFFERENCE_UNKNOWN_FIELDS);
    else
        for (const struct input *child = node->first; child; child = child->next)
            input_report_below(child, rule);
}

void input_report_unread(const struct input *node)
{
    input_report_below(node, NULL);
}

const char *import_format_report(struct import *import, const char *prefix)
{
    static const char *const labels[] = {
        [IMPORT_SAME] = "Not needed",
        [IMPORT_CHANGED] = "Different",
        [IMPORT_SETUP] = "To do",
        [IMPORT_DATA] = "Can lose data",
        [IMPORT_ACCESS] = "Can open access",
        [IMPORT_UNKNOWN] = "Unknown effect",
        [IMPORT_INVALID] = "Error",
    };
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };

    for (size_t severity = 0; severity < NM_COUNT(labels); severity++)
        IMPORT_EACH (struct difference_entry, entry, import->differences) {
            if (entry->severity != severity)
                continue;
            nm_buf_printf(&out, "%s%s", prefix, labels[severity]);
            if (entry->risk)
                nm_buf_printf(&out, " [%s]", entry->risk);
            nm_buf_printf(&out, ": %s\n", entry->text);
            for (uint32_t i = 0; i < entry->places.n; i++)
                nm_buf_printf(&out, "%s    %s\n", prefix, entry->places.v[i]);
        }
    return nm_arena_str(import->arena, nm_buf_cstr(&out));
}
