/* SPDX-License-Identifier: Apache-2.0 */
/* Warns about words in a policy's rules that have no effect. The servers accept them, as
 * Nomad does, but with a misspelled word a token gets other rights than intended. */
#include "cli/cli_internal.h"

#include "hcl/hcl.h"

/* The blocks of a policy and their allowed members. In a block with a label, the members
 * are nested below the label. */
static const struct block {
    const char *name, *within; /* within: parent block, "" for the file */
    bool named;
    const char *keys;
} blocks[] = {
    { "namespace", "", true, "policy capabilities variables" },
    { "variables", "namespace", false, "path" },
    { "path", "variables", true, "capabilities" },
    { "node_pool", "", true, "policy capabilities" },
    { "host_volume", "", true, "policy capabilities" },
    { "operator", "", false, "policy capabilities" },
    { "sentinel", "", false, "policy capabilities" },
    { "agent", "", false, "policy" },
    { "node", "", false, "policy" },
    { "quota", "", false, "policy" },
    { "plugin", "", false, "policy" },
};

static const struct block *block_find(const char *name, const char *within)
{
    for (size_t i = 0; i < NM_COUNT(blocks); i++)
        if (!strcmp(blocks[i].name, name) && !strcmp(blocks[i].within, within))
            return &blocks[i];
    return NULL;
}

static bool words_contain(const char *words, const char *word)
{
    size_t n = strlen(word);

    for (const char *p = words; (p = strstr(p, word)) != NULL; p++)
        if ((p == words || p[-1] == ' ') && (p[n] == ' ' || !p[n]))
            return true;
    return false;
}

static void block_check(const struct block *b, const struct nm_value *v, bool inside)
{
    for (size_t i = 0; v->type == NM_LIST && i < v->n; i++)
        block_check(b, v->v[i], inside);
    for (size_t i = 0; v->type == NM_MAP && i < v->n; i++) {
        const struct block *below = inside ? block_find(v->k[i], b->name) : b;

        if (inside && !words_contain(b->keys, v->k[i]))
            fprintf(stderr, "WARNING: '%s' has no effect in %s; valid keys: %s\n",
                    v->k[i], b->name, b->keys);
        else if (below)
            block_check(below, v->v[i], !inside || !below->named);
    }
}

void cli_check_rules(struct cli *c, const char *text)
{
    struct hcl_diags d = { 0 };
    struct nm_value *v = NULL;
    int r = text[strspn(text, " \t\r\n")] == '{'
                ? nm_value_from_json(c->arena, text, strlen(text), &v, NM_UNREAD)
                : hcl1_tree_read(text, strlen(text), "policy", c->arena, &v, &d);

    hcl_diags_done(&d);
    for (size_t i = 0; r == 0 && v->type == NM_MAP && i < v->n; i++) {
        const struct block *b = block_find(v->k[i], "");

        if (b)
            block_check(b, v->v[i], !b->named);
    }
}
