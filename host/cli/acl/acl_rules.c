/* SPDX-License-Identifier: Apache-2.0 */
/* Warns about words in a policy's rules that have no effect. The servers accept them, as
 * Nomad does, but with a misspelled word a token gets other rights than intended. */
#include "cli/cli_internal.h"

#include "hcl/hcl.h"

/* The blocks of a policy and their allowed members. In a block with a label, the members
 * are nested below the label. */
static const struct acl_rules_block {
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

static const struct acl_rules_block *block_find(const char *name, const char *within)
{
    for (size_t i = 0; i < NM_COUNT(blocks); i++)
        if (!strcmp(blocks[i].name, name) && !strcmp(blocks[i].within, within))
            return &blocks[i];
    return NULL;
}

static bool words_contain(const char *words, const char *word)
{
    size_t n = strlen(word);

    for (const char *p = words; (p = nm_find_text(p, word)) != NULL; p++)
        if ((p == words || p[-1] == ' ') && (p[n] == ' ' || !p[n]))
            return true;
    return false;
}

static void block_check(const struct acl_rules_block *block, const struct nm_value *value,
                        bool inside)
{
    for (size_t i = 0; value->type == NM_LIST && i < value->n; i++)
        block_check(block, value->v[i], inside);
    for (size_t i = 0; value->type == NM_MAP && i < value->n; i++) {
        const struct acl_rules_block *below =
            inside ? block_find(value->k[i], block->name) : block;

        if (inside && !words_contain(block->keys, value->k[i]))
            fprintf(stderr, "WARNING: '%s' has no effect in %s; valid keys: %s\n",
                    value->k[i], block->name, block->keys);
        else if (below)
            block_check(below, value->v[i], !inside || !below->named);
    }
}

void cli_check_rules(struct cli *cli, const char *text)
{
    struct hcl_diags diags = { 0 };
    struct nm_value *value = NULL;
    int r =
        text[strspn(text, " \t\r\n")] == '{'
            ? nm_value_from_json(cli->arena, text, strlen(text), &value, NM_UNREAD)
            : hcl1_tree_read(text, strlen(text), "policy", cli->arena, &value, &diags);

    hcl_diags_done(&diags);
    for (size_t i = 0; r == 0 && value->type == NM_MAP && i < value->n; i++) {
        const struct acl_rules_block *block = block_find(value->k[i], "");

        if (block)
            block_check(block, value->v[i], !block->named);
    }
}
