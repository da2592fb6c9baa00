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

#include "common/task/proc_stat.h"
#include "executor/state.h"

struct tree_node {
    int64_t pid;
    struct proc_stat st;
    bool descendant; /* it is a descendant of this process */
};

struct executor_tree {
    struct tree_node *v;
    size_t n, cap;
};

static void tree_done(struct executor_tree *tree)
{
    free(tree->v);
}

static void tree_add(struct executor_tree *tree, int64_t pid, bool mine)
{
    if (tree->n == tree->cap) {
        tree->cap = tree->cap ? 2 * tree->cap : 64;
        tree->v = nm_realloc(tree->v, tree->cap, sizeof *tree->v);
    }
    tree->v[tree->n] = (struct tree_node){ .pid = pid, .descendant = mine };
    tree->n += proc_read_stat(pid, &tree->v[tree->n].st) == 0;
}

/* Adds the children of one thread. Returns false if the kernel has no such list. */
static bool tree_add_thread_children(struct executor_tree *tree, int64_t pid,
                                     const char *thread)
{
    char path[320];
    long long child;
    FILE *file;

    snprintf(path, sizeof path, "/proc/%lld/task/%s/children", (long long)pid, thread);
    file = fopen(path, "re");
    while (file && fscanf(file, "%lld", &child) == 1)
        tree_add(tree, child, true);
    if (file)
        fclose(file);
    return file != NULL;
}

static bool tree_add_children(struct executor_tree *tree, int64_t pid)
{
    char path[64];
    bool listed = false;
    DIR *dir;

    snprintf(path, sizeof path, "/proc/%lld/task", (long long)pid);
    dir = opendir(path);
    for (struct dirent *entry; dir && (entry = readdir(dir));)
        if (*entry->d_name != '.')
            listed |= tree_add_thread_children(tree, pid, entry->d_name);
    if (dir)
        closedir(dir);
    return listed;
}

/* ---- without lists of children ----------------------------------------------------- */
static int node_compare_by_pid(const void *left, const void *right)
{
    int64_t x = ((const struct tree_node *)left)->pid,
            y = ((const struct tree_node *)right)->pid;

    return x < y ? -1 : x > y;
}

/* Marks all descendants. Repeats until nothing changes, because a child may be listed
 * before its parent. */
static void tree_mark_descendants(struct executor_tree *tree)
{
    int64_t self = getpid();
    bool more = true;

    while (more) {
        more = false;
        for (size_t i = 0; i < tree->n; i++) {
            struct tree_node key = { .pid = tree->v[i].st.parent };
            const struct tree_node *up;

            if (tree->v[i].descendant)
                continue;
            if (tree->v[i].st.parent != self) {
                up =
                    bsearch(&key, tree->v, tree->n, sizeof *tree->v, node_compare_by_pid);
                if (!up || !up->descendant)
                    continue;
            }
            tree->v[i].descendant = more = true;
        }
    }
}

static struct executor_tree tree_read_all_processes(void)
{
    DIR *dir = opendir("/proc");
    struct executor_tree tree = { 0 };
    int64_t pid;

    for (struct dirent *entry; dir && (entry = readdir(dir));)
        if (nm_parse_i64(entry->d_name, &pid) == 0)
            tree_add(&tree, pid, false);
    if (dir)
        closedir(dir);
    if (tree.n)
        qsort(tree.v, tree.n, sizeof *tree.v, node_compare_by_pid);
    tree_mark_descendants(&tree);
    return tree;
}

/* ---- both methods ------------------------------------------------------------------ */
static struct executor_tree tree_read(void)
{
    struct executor_tree tree = { 0 };

    if (!tree_add_children(&tree, getpid()))
        return tree_read_all_processes();
    for (size_t i = 0; i < tree.n; i++)
        (void)tree_add_children(&tree, tree.v[i].pid);
    return tree;
}

static int tree_kill_descendants(const struct executor_tree *tree)
{
    int killed = 0;

    for (size_t i = 0; i < tree->n; i++)
        if (tree->v[i].descendant && tree->v[i].st.state != 'Z') {
            proc_kill(tree->v[i].pid, tree->v[i].st.started, SIGKILL);
            killed++;
        }
    return killed;
}

int tree_kill(void)
{
    struct executor_tree tree;
    siginfo_t si;
    int killed;

    if (waitid(P_ALL, 0, &si, WEXITED | WNOHANG | WNOWAIT) < 0)
        /* A process without children has no descendants, because orphans become children
         * of this process. */
        return 0;
    tree = tree_read();
    killed = tree_kill_descendants(&tree);
    tree_done(&tree);
    if (killed)
        return killed;
    tree = tree_read_all_processes(); /* check all processes at the end, so that none is
                                      missed */
    killed = tree_kill_descendants(&tree);
    tree_done(&tree);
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
    struct executor_tree tree = tree_read();

    for (size_t i = 0; i < tree.n; i++) {
        const struct tree_node *node = &tree.v[i];

        if (!node->descendant)
            continue;
        st->cpu_user_ns += node->st.user_ticks * tick_ns;
        st->cpu_system_ns += node->st.system_ticks * tick_ns;
        st->memory_rss += node->st.rss_pages * page;
        st->memory_swap += process_read_swap(node->pid);
        st->pids_n++;
    }
    tree_done(&tree);
    st->cpu_ns = st->cpu_user_ns + st->cpu_system_ns;
    st->measured |= 1u << NOMAD_M_CPU | 1u << NOMAD_M_CPU_SPLIT | 1u << NOMAD_M_RSS |
                    1u << NOMAD_M_SWAP;
}
