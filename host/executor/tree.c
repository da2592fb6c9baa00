/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the descendants of the supervisor in /proc, to kill them or to add up their
 * resource usage. The kernel lists the children of each process, so the cost depends on
 * the task's processes and not on all processes of the node. Such a list can miss a child
 * while others exit, and some kernels do not have it (CONFIG_PROC_CHILDREN). In these
 * cases all processes in /proc are read. */
#include "executor/tree.h"

#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include "executor/state.h"

struct node {
    int64_t pid;
    struct proc_stat st;
    bool descendant; /* it is a descendant of this process */
};

struct tree {
    struct node *v;
    size_t n, cap;
};

static void tree_done(struct tree *t)
{
    free(t->v);
}

static void tree_add(struct tree *t, int64_t pid, bool mine)
{
    if (t->n == t->cap) {
        t->cap = t->cap ? 2 * t->cap : 64;
        t->v = nm_realloc(t->v, t->cap, sizeof *t->v);
    }
    t->v[t->n] = (struct node){ .pid = pid, .descendant = mine };
    t->n += proc_read_stat(pid, &t->v[t->n].st) == 0;
}

/* Adds the children of one thread. Returns false if the kernel has no such list. */
static bool tree_add_thread_children(struct tree *t, int64_t pid, const char *thread)
{
    char path[320];
    long long child;
    FILE *f;

    snprintf(path, sizeof path, "/proc/%lld/task/%s/children", (long long)pid, thread);
    f = fopen(path, "re");
    while (f && fscanf(f, "%lld", &child) == 1)
        tree_add(t, child, true);
    if (f)
        fclose(f);
    return f != NULL;
}

static bool tree_add_children(struct tree *t, int64_t pid)
{
    char path[64];
    bool listed = false;
    DIR *d;

    snprintf(path, sizeof path, "/proc/%lld/task", (long long)pid);
    d = opendir(path);
    for (struct dirent *e; d && (e = readdir(d));)
        if (*e->d_name != '.')
            listed |= tree_add_thread_children(t, pid, e->d_name);
    if (d)
        closedir(d);
    return listed;
}

/* ---- without lists of children ----------------------------------------------------- */
static int node_compare_by_pid(const void *a, const void *b)
{
    int64_t x = ((const struct node *)a)->pid, y = ((const struct node *)b)->pid;

    return x < y ? -1 : x > y;
}

/* Marks all descendants. Repeats until nothing changes, because a child may be listed
 * before its parent. */
static void tree_mark_descendants(struct tree *t)
{
    int64_t self = getpid();
    bool more = true;

    while (more) {
        more = false;
        for (size_t i = 0; i < t->n; i++) {
            struct node key = { .pid = t->v[i].st.parent };
            const struct node *up;

            if (t->v[i].descendant)
                continue;
            if (t->v[i].st.parent != self) {
                up = bsearch(&key, t->v, t->n, sizeof *t->v, node_compare_by_pid);
                if (!up || !up->descendant)
                    continue;
            }
            t->v[i].descendant = more = true;
        }
    }
}

static struct tree tree_read_all_processes(void)
{
    DIR *d = opendir("/proc");
    struct tree t = { 0 };
    int64_t pid;

    for (struct dirent *e; d && (e = readdir(d));)
        if (nm_parse_i64(e->d_name, &pid) == 0)
            tree_add(&t, pid, false);
    if (d)
        closedir(d);
    if (t.n)
        qsort(t.v, t.n, sizeof *t.v, node_compare_by_pid);
    tree_mark_descendants(&t);
    return t;
}

/* ---- both methods ------------------------------------------------------------------ */
static struct tree tree_read(void)
{
    struct tree t = { 0 };

    if (!tree_add_children(&t, getpid()))
        return tree_read_all_processes();
    for (size_t i = 0; i < t.n; i++)
        (void)tree_add_children(&t, t.v[i].pid);
    return t;
}

static int tree_kill_descendants(const struct tree *t)
{
    int killed = 0;

    for (size_t i = 0; i < t->n; i++)
        if (t->v[i].descendant && t->v[i].st.state != 'Z') {
            proc_kill(t->v[i].pid, t->v[i].st.started, SIGKILL);
            killed++;
        }
    return killed;
}

int tree_kill(void)
{
    struct tree t;
    siginfo_t si;
    int killed;

    if (waitid(P_ALL, 0, &si, WEXITED | WNOHANG | WNOWAIT) < 0)
        /* A process without children has no descendants, because orphans become children
         * of this process. */
        return 0;
    t = tree_read();
    killed = tree_kill_descendants(&t);
    tree_done(&t);
    if (killed)
        return killed;
    t = tree_read_all_processes(); /* check all processes at the end, so that none is
                                      missed */
    killed = tree_kill_descendants(&t);
    tree_done(&t);
    return killed;
}

/* Returns the number of swapped bytes of a process. */
static uint64_t process_read_swap(int64_t pid)
{
    char path[64], text[4096];
    unsigned long long kb = 0;
    const char *p;

    snprintf(path, sizeof path, "/proc/%lld/status", (long long)pid);
    p = file_read(AT_FDCWD, path, text, sizeof text) < 0 ? NULL : strstr(text, "VmSwap:");
    return p && sscanf(p, "VmSwap: %llu", &kb) == 1 ? (uint64_t)kb << 10 : 0;
}

void tree_read_stats(struct nomad_stats *st)
{
    const uint64_t tick_ns = (uint64_t)(NM_SECOND / sysconf(_SC_CLK_TCK));
    const uint64_t page = (uint64_t)sysconf(_SC_PAGESIZE);
    struct tree t = tree_read();

    for (size_t i = 0; i < t.n; i++) {
        const struct node *p = &t.v[i];

        if (!p->descendant)
            continue;
        st->cpu_user_ns += p->st.user_ticks * tick_ns;
        st->cpu_system_ns += p->st.system_ticks * tick_ns;
        st->memory_rss += p->st.rss_pages * page;
        st->memory_swap += process_read_swap(p->pid);
        st->pids_n++;
    }
    tree_done(&t);
    st->cpu_ns = st->cpu_user_ns + st->cpu_system_ns;
    st->measured |= 1u << NOMAD_M_CPU | 1u << NOMAD_M_CPU_SPLIT | 1u << NOMAD_M_RSS |
                    1u << NOMAD_M_SWAP;
}
