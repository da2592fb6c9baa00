/* SPDX-License-Identifier: Apache-2.0 */
/* Parses a job file into an object of the model.
 *
 *   text --hcl_parse--> body --top-level blocks--> variables, locals, the job block
 *        --inputs, validation--> scope { var, local } --hcl_read_object--> struct nm_job
 *
 * Parsing stops after a stage whose errors would cause misleading errors in the next one.
 */
#include "hcl/job/job.h"
#include "hcl/job/vars.h"

static const struct hcl_want top[] = {
    { .name = "job", .block = true, .labels = 1, .label_name = "name" },
    { .name = "variable", .block = true, .labels = 1, .label_name = "name" },
    { .name = "variables", .block = true },
    { .name = "locals", .block = true },
};

struct file {
    struct hcl_vars vars;
    struct hcl_body **locals;
    size_t n_locals, cap_locals;
    struct hcl_block *job;
    struct hcl_content content;
};

static void job_file_done(struct file *f)
{
    hcl_vars_done(&f->vars);
}

static void job_file_add_block(struct hcl_run *r, struct file *f, struct hcl_block *b)
{
    if (!strcmp(b->type, "job")) {
        /* job_file_report_extra_jobs() reports other job blocks */
        f->job = f->job ? f->job : b;
    } else if (!strcmp(b->type, "variable")) {
        hcl_var_declare(r, &f->vars, b);
    } else if (!strcmp(b->type, "variables")) {
        hcl_vars_declare_defaults(r, &f->vars, b->body);
    } else {
        f->locals = hcl_list_grow(r->a, f->locals, f->n_locals, &f->cap_locals,
                                  sizeof *f->locals);
        f->locals[f->n_locals++] = b->body;
    }
}

/* Reads the top-level blocks. Errors inside of the blocks do not stop the parsing, so
 * that more errors can be reported. */
static int job_file_read_blocks(struct hcl_run *r, const struct hcl_body *body,
                                struct file *f)
{
    if (hcl_body_content(r, body, top, NM_COUNT(top), false, NULL, &f->content) < 0)
        return -EINVAL;
    for (size_t i = 0; i < f->content.n_blocks; i++)
        job_file_add_block(r, f, f->content.blocks[i].block);
    return 0;
}

static int job_file_report_extra_jobs(struct hcl_run *r, const struct file *f)
{
    const struct hcl_range *range = &f->job->def_range;

    for (size_t i = 0; i < f->content.n_blocks; i++) {
        const struct hcl_block *b = f->content.blocks[i].block;

        if (b != f->job && !strcmp(b->type, "job"))
            hcl_error(r, b->def_range, "Duplicate job block",
                      "Only one block of type \"job\" is allowed. Previous definition "
                      "was at %s:%d,%d-%d.",
                      nm_s(range->file), range->start.line, range->start.col,
                      range->end.col);
    }
    return r->diags->errors ? -EINVAL : 0;
}

/* Creates the outermost scope, which contains the variables and the locals. */
static int job_file_create_scope(struct hcl_run *r, struct file *f, struct hcl_scope *s)
{
    static const char *roots[] = { "var", "local" };

    hcl_vars_read_inputs(r, &f->vars);
    hcl_vars_check(r, &f->vars);
    s->names = roots;
    s->vals = NM_GET_N(r->a, 2, struct hcl_val *);
    s->vals[0] = hcl_vars_to_object(r, &f->vars);
    s->vals[1] = hcl_object(r->a, NULL, NULL, 0);
    s->n = 2;
    hcl_locals_eval(r, f->locals, f->n_locals, s, s->vals[1]);
    return r->diags->errors ? -EINVAL : 0;
}

static int job_file_parse(struct hcl_run *r, const char *text, size_t n, struct nm_job *j)
{
    struct hcl_decoder d = hcl_job_decoder(r);
    struct hcl_scope scope = { 0 };
    struct hcl_body *body;
    _cleanup_(job_file_done) struct file f = { 0 };
    int code = hcl_parse(r, text, n, r->in->filename ? r->in->filename : "input.hcl",
                         HCL_GUESS, &body);

    if (code < 0) {
        r->diags->first_only = true;
        return code;
    }
    r->literal_refs = true;
    code = job_file_read_blocks(r, body, &f);
    if (code == 0)
        code = job_file_create_scope(r, &f, &scope);
    if (code < 0)
        return code;
    if (!f.job)
        return hcl_error(r, (struct hcl_range){ 0 }, "Missing job block",
                         "A job block is required");
    hcl_read_object(&d, &nm_job_schema, j, f.job, f.job->body, &scope);
    return job_file_report_extra_jobs(r, &f);
}

int hcl_job_parse(const char *text, size_t n, const struct hcl_job_input *in,
                  struct nm_arena *a, struct nm_job **ret, struct hcl_diags *diags)
{
    static const struct hcl_job_input none = { 0 };
    struct hcl_run r = { .a = a, .diags = diags, .in = in ? in : &none };
    struct nm_job *j = NM_NEW(a, nm_job);
    int code;

    if (!diags->arena)
        diags->arena = a;
    code = job_file_parse(&r, text, n, j);
    mpfr_free_cache();
    if (code < 0 || diags->errors)
        return -EINVAL;
    *ret = j;
    return 0;
}

int hcl_eval_text(const char *text, size_t n, const struct hcl_job_input *in,
                  struct nm_arena *a, struct nm_value **ret, const char **ret_text,
                  struct hcl_diags *diags)
{
    static const struct hcl_job_input none = { 0 };
    struct hcl_run r = {
        .a = a, .diags = diags, .in = in ? in : &none, .literal_refs = true
    };
    struct hcl_scope scope = { 0 };
    _cleanup_(job_file_done) struct file f = { 0 };
    struct hcl_expr *e;
    struct hcl_val *v, *s;
    const char *reason;

    if (!diags->arena)
        diags->arena = a;
    text = text ? text : "";
    r.source =
        (struct hcl_source){ r.in->filename ? r.in->filename : "input.hcl", text, n };
    if (n > NM_HCL_FILE_MAX)
        return hcl_error(&r, (struct hcl_range){ 0 }, "Expression is too large",
                         "An expression can have at most %u bytes.", NM_HCL_FILE_MAX);
    hcl_vars_declare_untyped(&r, &f.vars);
    if (job_file_create_scope(&r, &f, &scope) < 0 ||
        hcl_parse_expr(&r, text, n, (struct hcl_pos){ 1, 1, 0 }, &e) < 0)
        return -EINVAL;
    v = hcl_eval(&r, e, &scope);
    if (!diags->errors && !hcl_is_known(v))
        hcl_error(&r, e->range, "Unknown value", "The result is not known.");
    if (!diags->errors) {
        *ret = hcl_to_value(&r, v);
        s = v->state == HCL_KNOWN ? hcl_convert(&r, v, &hcl_string, &reason) : NULL;
        if (ret_text)
            *ret_text = s ? s->s : NULL;
    }
    mpfr_free_cache();
    return diags->errors ? -EINVAL : 0;
}
