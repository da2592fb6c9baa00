/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the memory of open requests. conn.c limits the memory of their answers.
 *
 * [I1] Above the limit, the address with the most memory loses its largest requests, the
 *      oldest first. A node thus keeps its connection and its heartbeats.
 * [I2] An address with at most ADDRESS_MIN_BYTES loses nothing and is never refused.
 * [I3] Requests that cannot be ended do not count for [I1]. If all requests exceed the
 *      limit by a quarter, an address with more than an equal share cannot start more. */
#include "net/charge.h"

#include "base/logging/log.h"
#include "net/internal.h"

#define ADDRESS_MIN_BYTES (16u << 20)
#define BUDGET_MIN_BYTES ((size_t)128 << 20) /* room for the largest job */
#define SIZE_CLASSES 16 /* below 1 KiB, below 2 KiB, below 4 KiB, and so on */
#define END_BATCH 1000  /* requests that are ended in one loop iteration */
#define ADDRESS_MAX 64

struct charge_budget {
    struct nm_env *env;
    struct nm_map *accounts; /* address -> struct charge_account */
    struct nm_list heavy;    /* the accounts above ADDRESS_MIN_BYTES */
    size_t heavy_count;
    size_t limit, bytes, endable_bytes;
    size_t buffer_limit;
    struct nm_timer check;
    int64_t next_warning_ns; /* monotonic */
};

/* An account exists while it has a charge. */
struct charge_account {
    struct charge_budget *budget;
    struct nm_list item; /* in budget->heavy */
    struct nm_list endable[SIZE_CLASSES];
    size_t charge_count, bytes, endable_bytes;
    char address[ADDRESS_MAX];
};

static struct charge_budget *charge_budget_get(struct net_loop *loop)
{
    struct charge_budget *budget = loop->charges;

    if (budget)
        return budget;
    budget = loop->charges = nm_alloc(sizeof *budget);
    budget->env = net_loop_env(loop);
    budget->accounts = nm_map_new();
    budget->limit = budget->buffer_limit = NET_CHARGE_DEFAULT_BYTES;
    nm_list_init(&budget->heavy);
    return budget;
}

void charge_budget_free(struct charge_budget *budget)
{
    if (!budget)
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(budget->accounts, &iter);)
        free(iter.val);
    nm_map_free(budget->accounts);
    free(budget);
}

void net_charge_set_limit(struct net_loop *loop, size_t bytes)
{
    charge_budget_get(loop)->limit = bytes;
}

void net_scale_budgets(struct net_loop *loop, uint64_t memory_bytes)
{
    struct charge_budget *budget = charge_budget_get(loop);

    /* Large clusters have more open requests, and larger servers. */
    net_charge_set_limit(loop, NM_MAX((size_t)(memory_bytes / 8), BUDGET_MIN_BYTES));
    budget->buffer_limit = NM_MIN(budget->limit, NET_CHARGE_DEFAULT_BYTES);
}

size_t net_get_answer_limit(struct net_loop *loop)
{
    return NM_MAX(charge_budget_get(loop)->limit, BUDGET_MIN_BYTES);
}

size_t net_get_buffer_limit(struct net_loop *loop)
{
    return charge_budget_get(loop)->buffer_limit;
}

/* Returns the request that must end next ([I1]), or NULL. */
static struct net_charge *charge_budget_find_excess(struct charge_budget *budget)
{
    struct charge_account *heaviest = NULL;
    size_t most = ADDRESS_MIN_BYTES;

    if (budget->endable_bytes <= budget->limit)
        return NULL;
    NM_LIST_EACH (item, &budget->heavy) {
        struct charge_account *account = NM_CONTAINER(item, struct charge_account, item);

        if (account->endable_bytes > most) {
            most = account->endable_bytes;
            heaviest = account;
        }
    }
    for (size_t i = SIZE_CLASSES; heaviest && i > 0; i--)
        if (!nm_list_empty(&heaviest->endable[i - 1]))
            return NM_CONTAINER(heaviest->endable[i - 1].next, struct net_charge, item);
    return NULL;
}

static void charge_budget_enforce(void *arg)
{
    struct charge_budget *budget = arg;

    for (int i = 0; i < END_BATCH; i++) {
        struct net_charge *charge = charge_budget_find_excess(budget);

        if (!charge)
            return;
        if (env_mono(budget->env) >= budget->next_warning_ns) {
            budget->next_warning_ns = env_mono(budget->env) + NM_MINUTE;
            log_warn("net", "ending requests: " NET_CHARGE_TEXT, "address",
                     charge->account->address, NULL);
        }
        net_charge_release(charge);
        charge->end(charge);
    }
    env_timer(budget->env, &budget->check, 0, charge_budget_enforce, budget);
}

static void charge_copy_address(const char *peer, char ret[ADDRESS_MAX])
{
    const char *port = strrchr(peer, ':');
    size_t length = port ? (size_t)(port - peer) : strlen(peer);

    length = NM_MIN(length, (size_t)ADDRESS_MAX - 1);
    memcpy(ret, peer, length);
    ret[length] = '\0';
}

static struct charge_account *charge_account_find(const struct charge_budget *budget,
                                                  const char *peer)
{
    char address[ADDRESS_MAX];

    charge_copy_address(peer, address);
    return nm_map_get(budget->accounts, address);
}

static struct charge_account *charge_account_ref(struct charge_budget *budget,
                                                 const char *peer)
{
    struct charge_account *account = charge_account_find(budget, peer);

    if (!account) {
        account = nm_alloc(sizeof *account);
        account->budget = budget;
        for (size_t i = 0; i < SIZE_CLASSES; i++)
            nm_list_init(&account->endable[i]);
        charge_copy_address(peer, account->address);
        nm_map_put(budget->accounts, account->address, account);
    }
    account->charge_count++;
    return account;
}

/* Updates the sums, and removes the charge from its size class. */
static void charge_resize(struct net_charge *charge, size_t bytes)
{
    struct charge_account *account = charge->account;
    struct charge_budget *budget = account->budget;

    account->bytes += bytes - charge->bytes;
    budget->bytes += bytes - charge->bytes;
    if (charge->end) {
        account->endable_bytes += bytes - charge->bytes;
        budget->endable_bytes += bytes - charge->bytes;
    }
    charge->bytes = bytes;
    nm_list_del(&charge->item);
    if (account->bytes > ADDRESS_MIN_BYTES && !account->item.next) {
        nm_list_add(&budget->heavy, &account->item);
        budget->heavy_count++;
    } else if (account->bytes <= ADDRESS_MIN_BYTES && account->item.next) {
        nm_list_del(&account->item);
        budget->heavy_count--;
    }
}

void net_charge_set(struct net_loop *loop, struct net_charge *charge, const char *peer,
                    size_t bytes)
{
    struct charge_budget *budget = charge_budget_get(loop);
    size_t size_class = 0;

    nm_assert_loop();
    if (!charge->account)
        charge->account = charge_account_ref(budget, peer);
    charge_resize(charge, bytes);
    if (!charge->end)
        return;
    while (size_class < SIZE_CLASSES - 1 && bytes >= (size_t)1024 << size_class)
        size_class++;
    nm_list_add(&charge->account->endable[size_class], &charge->item);
    if (budget->endable_bytes > budget->limit && !budget->check.armed)
        env_timer(budget->env, &budget->check, 0, charge_budget_enforce, budget);
}

void net_charge_release(struct net_charge *charge)
{
    struct charge_account *account = charge->account;

    if (!account)
        return;
    charge_resize(charge, 0);
    charge->account = NULL;
    if (--account->charge_count)
        return;
    nm_map_del(account->budget->accounts, account->address);
    free(account);
}

bool net_charge_admits(const struct net_loop *loop, const char *peer)
{
    const struct charge_budget *budget = loop->charges;
    const struct charge_account *account;

    if (!budget || budget->bytes <= budget->limit + budget->limit / 4)
        return true;
    account = charge_account_find(budget, peer);
    return !account || account->bytes <= ADDRESS_MIN_BYTES ||
           account->bytes <= budget->limit / budget->heavy_count;
}
