/* SPDX-License-Identifier: Apache-2.0 */
/* Sets the variables of a job file from the environment, variable files, HTTP requests
 * and -var options. Sources, from lowest to highest precedence: the default, NOMAD_VAR_x
 * of the environment, variable files in order, the variables sent over HTTP, -var options
 * in order.
 *
 * Text from the environment and from -var is used as it is for variables of type string,
 * number or without a type. For other types it is parsed as an expression without
 * references. */
#include "hcl/job/vars.h"

static const struct hcl_scope closed = { .no_refs = true, .no_calls = true };
static const char prefix[] = "NOMAD_VAR_";

/* Returns the variable whose name is the text from `name` to `eq`, or NULL. */
static struct hcl_var *variable_find_by_prefix(struct hcl_run *r,
                                               const struct hcl_vars *vs,
                                               const char *name, const char *eq)
{
    return hcl_var_find(vs, nm_arena_strn(r->a, name, (size_t)(eq - name)));
}

/* Sets a variable from the text of an environment variable or a -var option. */
static void variable_set_text(struct hcl_run *r, struct hcl_var *v, const char *text,
                              const char *from)
{
    enum hcl_kind k = v->type ? v->type->kind : HCL_ANY;
    struct hcl_source back = r->source;
    struct hcl_val *val = NULL;
    struct hcl_expr *e;
    const char *reason;

    if (!nm_utf8_valid(text, strlen(text))) {
        hcl_error(r, (struct hcl_range){ 0 }, "Invalid character encoding",
                  "The value of variable \"%s\" must be UTF-8 encoded.", v->name);
        return;
    }
    if (k == HCL_STRING || k == HCL_NUMBER || k == HCL_ANY) {
        val = hcl_str(r->a, text);
    } else {
        r->source =
            (struct hcl_source){ nm_arena_printf(r->a, "<value for var.%s from %s>",
                                                 v->name, from),
                                 text, strlen(text) };
        if (hcl_parse_expr(r, text, strlen(text), (struct hcl_pos){ .line = 1, .col = 1 },
                           &e) == 0)
            val = hcl_eval(r, e, &closed);
        r->source = back;
    }
    if (!val || !hcl_is_known(val))
        return;
    if (v->type && !(val = hcl_convert(r, val, v->type, &reason))) {
        hcl_error(r, (struct hcl_range){ 0 },
                  !strcmp(from, "env") ? "Invalid value for variable"
                                       : "Invalid argument value for -var variable",
                  "The received arg value for %s is not compatible with the variable's "
                  "type constraint: %s.",
                  v->name, reason);
        return;
    }
    v->val = val;
    v->text = text;
}

static void variables_read_environment(struct hcl_run *r, struct hcl_vars *vs)
{
    for (uint32_t i = 0; i < r->in->env.n; i++) {
        const char *s = r->in->env.v[i], *eq = strchr(s, '=');
        struct hcl_var *v;

        if (!eq || strncmp(s, prefix, sizeof prefix - 1) != 0)
            continue;
        s += sizeof prefix - 1;
        v = variable_find_by_prefix(r, vs, s, eq);
        if (v)
            variable_set_text(r, v, eq + 1, "env");
    }
}

static void variables_read_arguments(struct hcl_run *r, struct hcl_vars *vs)
{
    for (uint32_t i = 0; i < r->in->vars.n; i++) {
        const char *s = r->in->vars.v[i], *eq = strchr(s, '=');
        struct hcl_var *v = eq ? variable_find_by_prefix(r, vs, s, eq) : NULL;

        if (v)
            variable_set_text(r, v, eq + 1, "arguments");
        else if (eq)
            hcl_error(r, (struct hcl_range){ 0 }, "Undefined -var variable",
                      "A \"%.*s\" variable was passed in the command line but was not "
                      "found in known variables. To "
                      "declare variable \"%.*s\", place this block in your job file",
                      (int)(eq - s), s, (int)(eq - s), s);
        else
            hcl_error(r, (struct hcl_range){ 0 }, "Invalid -var option",
                      "\"%s\" has no value: write -var NAME=VALUE", s);
    }
}

static void variable_set_attribute(struct hcl_run *r, struct hcl_vars *vs,
                                   const struct hcl_attr *attr, bool lenient)
{
    struct hcl_var *v = hcl_var_find(vs, attr->name);
    struct hcl_expr *e = hcl_attr_expr(r, attr);
    struct hcl_val *val;
    const char *reason;

    if (!v && !lenient) {
        hcl_error(r, (struct hcl_range){ 0 }, "Undefined variable",
                  "A \"%s\" variable was set but was not found in known variables. To "
                  "declare variable \"%s\", place this "
                  "block in your job files",
                  attr->name, attr->name);
        return;
    }
    if (!v)
        return;
    val = hcl_eval(r, e, &closed);
    if (!hcl_is_known(val))
        return;
    if (v->type && !(val = hcl_convert(r, val, v->type, &reason))) {
        hcl_error(
            r, e->range, "Invalid value for variable",
            "The value for %s is not compatible with the variable's type constraint: %s.",
            v->name, reason);
        return;
    }
    v->val = val;
    v->text = NULL;
    v->from = "varfile";
    v->range = e->range;
}

static void variables_read_text(struct hcl_run *r, struct hcl_vars *vs, const char *text,
                                size_t n, const char *name, bool lenient)
{
    struct hcl_source back = r->source;
    struct hcl_content c;
    struct hcl_body *b;

    if (hcl_parse(r, text, n, name, nm_has_suffix(name, ".json") ? HCL_JSON : HCL_GUESS,
                  &b) == 0 &&
        hcl_body_attrs(r, b, &c) == 0)
        for (size_t i = 0; i < c.n_attrs; i++)
            variable_set_attribute(r, vs, c.attrs[i], lenient);
    r->source = back;
}

static void variables_read_file(struct hcl_run *r, struct hcl_vars *vs, const char *path)
{
    struct nm_buf b = { 0 };
    int code = -ENOTSUP;
    char *text;

    if (r->in->io && r->in->io->read_file)
        code = r->in->io->read_file(r->in->io->arg, path, NM_HCL_FILE_MAX, &b);
    if (code < 0) {
        hcl_error(r, (struct hcl_range){ 0 }, "Failed to read variable file", "%s: %s",
                  path, nm_code_text(code));
    } else {
        text = nm_arena_strn(r->a, b.p ? (char *)b.p : "", b.n);
        variables_read_text(r, vs, text, b.n, path, r->in->lenient);
    }
    nm_buf_done(&b);
}

static void variables_report_texts(const struct hcl_job_input *input,
                                   const struct hcl_vars *vars)
{
    for (size_t i = 0; input->on_text_value && i < vars->n; i++) {
        const struct hcl_var *var = &vars->v[i];
        enum hcl_kind kind = var->type ? var->type->kind : HCL_ANY;
        bool is_plain = kind == HCL_STRING || kind == HCL_NUMBER || kind == HCL_BOOL ||
                        kind == HCL_ANY;

        if (var->text)
            input->on_text_value(var->name, var->text, !is_plain, input->arg);
    }
}

int hcl_vars_read_inputs(struct hcl_run *r, struct hcl_vars *vs)
{
    size_t errors = r->diags->errors;

    variables_read_environment(r, vs);
    for (uint32_t i = 0; i < r->in->var_files.n; i++)
        variables_read_file(r, vs, r->in->var_files.v[i]);
    if (!nm_empty(r->in->var_content))
        variables_read_text(r, vs, r->in->var_content, strlen(r->in->var_content),
                            "input.hcl", true);
    variables_read_arguments(r, vs);
    variables_report_texts(r->in, vs);
    return r->diags->errors > errors ? -EINVAL : 0;
}

void hcl_vars_declare_untyped(struct hcl_run *r, struct hcl_vars *vs)
{
    for (uint32_t i = 0; i < r->in->vars.n; i++) {
        const char *s = r->in->vars.v[i], *eq = strchr(s, '=');

        if (!eq || variable_find_by_prefix(r, vs, s, eq))
            continue;
        vs->v = hcl_list_grow(r->a, vs->v, vs->n, &vs->cap, sizeof *vs->v);
        vs->v[vs->n] =
            (struct hcl_var){ .name = nm_arena_strn(r->a, s, (size_t)(eq - s)) };
        nm_places_put(&vs->names, vs->v[vs->n].name, (uint32_t)vs->n);
        vs->n++;
    }
}
