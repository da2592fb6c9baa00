/* SPDX-License-Identifier: Apache-2.0 */
/* Private header of `nomad top`: data (top_data.c), drawing (top_draw.c), actions
 * (top_action.c) and keys (top.c). */
#ifndef CLI_TOP_H
#define CLI_TOP_H

#include "cli/cli_internal.h"

enum top_view {
    TOP_ALLOCS,
    TOP_JOBS,
    TOP_NODES,
    TOP_VIEWS,
    TOP_FAILED = TOP_VIEWS, /* not a view: failed allocations of the opened job */
    TOP_LISTS
};

enum top_action { TOP_NO_ACTION, TOP_RESTART, TOP_STOP };

/* Reserved and used resources in MHz and bytes; a negative usage is unknown. */
struct top_use {
    double cpu_want, mem_want, cpu, mem;
};

struct top_row {
    const char *id; /* ID of an allocation or node; "namespace/job" for a job */
    const char *name, *status;
    struct top_use use;
    int64_t since;                     /* Unix time in ns */
    uint32_t allocs, waiting, unknown; /* numbers of all, pending and unknown ones */
    uint32_t restarts;
    uint64_t list_number; /* number of the last list response that contained this row */
    int64_t requested_ns; /* time of the last request for its usage, monotonic ns */
    bool asking;
    bool is_wanted; /* the servers want the allocation, or one of the job, to run */
    /* The allocation, or one of the job, is wanted and pending, but not paused. */
    bool is_starting;
    /* only for allocations */
    const char *job, *ns, *group, *node, *node_name;
    const char *reason; /* only for jobs: why the job is not healthy, or NULL */
    /* only for nodes */
    const char *pool;
    bool idle; /* ineligible or draining */
};

struct top_lines {
    char *line[512]; /* ring buffer; the oldest line is at `next` */
    size_t n, next;
    struct nm_buf part; /* an incomplete line */
};

struct top {
    struct cli *cli;
    struct cli_pool *pool;
    struct nm_map *rows[TOP_LISTS]; /* rows by ID */
    struct nm_map *names;           /* texts that are shared by many rows */
    json_t *ailing; /* the health of the jobs that are not healthy; NULL: no answer yet */
    json_t *next_ailing;   /* the answers that will replace `ailing`, by job */
    size_t health_step;    /* the position of the last query in health_filters */
    bool knows_health;     /* all other jobs are healthy */
    bool awaits_health;    /* a blocking query for `ailing` is running */
    uint64_t health_index; /* of its first answer; 0 after an error */
    int64_t health_due_ns; /* earliest start of the next one; monotonic */
    bool has_more_ailing;  /* `ailing` can lack jobs of later pages */
    /* The message for a query that has failed or is overdue, or "". */
    char health_error[256];
    struct nm_arena *text;
    struct top_row **sorted; /* filtered and sorted rows of the view */
    size_t n;
    uint64_t lists, sums; /* how often lists were read, and jobs were summed up */
    uint64_t blocked;     /* evaluations that wait for capacity */
    /* when the lists and the counters were last requested; monotonic */
    int64_t listed, counted;
    uint64_t index;
    bool loading, watching,
        /* loading: a list is being read. watching: the event stream is open. events: the
         * token may read the event stream. */
        events;
    struct nm_buf line; /* incomplete line of the event stream */
    char error[512];
    bool has_lists;   /* the last reading of the nodes and allocations has succeeded */
    bool lacks_nodes; /* the token cannot read nodes */
    /* the current view */
    enum top_view view;
    int sort[TOP_VIEWS];
    bool reversed;
    char filter[64];
    char selected[512]; /* ID of the selected row */
    /* Set while the allocations of one job or node are shown: the view to return to, and
     * the row that was opened there. */
    bool opened;
    enum top_view opened_in;
    char opened_id[512];
    const char *job, *job_ns; /* job whose failed allocations are listed, or NULL */
    uint64_t fails;           /* how often these allocations were read */
    int64_t failed_at;        /* time of their last request, monotonic ns */
    size_t cursor, from;
    char alloc[NM_UUID_LEN + 1]; /* opened allocation; "": a list is shown */
    json_t *detail;
    const char *log; /* "stdout", "stderr" or NULL                             */
    char task[256];
    uint64_t following;
    struct top_lines lines;
    enum top_action asked; /* action that waits for its confirmation */
    char notice[512];      /* question or result of an action, shown until the next key */
};

/* ---- top_data.c -------------------------------------------------------------------- */
void top_start(struct top *top);
void top_stop(struct top *top);
/* Sends the requests that are due: for lists, and for the resource usage of rows, visible
 * rows first. */
void top_send_requests(struct top *top, int64_t now, size_t seen);
/* Returns true if the usage of all rows of the view is known, or if only silent nodes
 * delay it. Call top_send_requests() first. */
bool top_is_complete(const struct top *top, int64_t now);
/* Filters and sorts the view. The same row stays selected. */
void top_sort(struct top *top);
/* returns the names of the sort orders, terminated with NULL */
const char *const *top_sort_orders(enum top_view view);
/* Selects the job whose failed allocations are added to the list. If `job` is NULL, no
 * job is selected. */
void top_open_job(struct top *top, const char *ns, const char *job);
/* top_open_alloc() fetches the details of an allocation; "" closes it. top_open_log()
 * follows the log of a task; `type` NULL stops following. */
void top_open_alloc(struct top *top, const char *alloc);
void top_open_log(struct top *top, const char *task, const char *type);

/* ---- top_action.c ------------------------------------------------------------------ */
/* Asks the user to confirm an action on the opened allocation. */
void top_action_ask(struct top *top, enum top_action action);
/* Executes the action of top_action_ask() if `confirmed` is true, and otherwise cancels
 * it. */
void top_action_answer(struct top *top, bool confirmed);
/* Runs a shell in a task of the opened allocation, and returns when the shell has exited.
 * The terminal must be in its normal mode. */
void top_action_run_shell(struct top *top, const char *task);

/* ---- top_draw.c -------------------------------------------------------------------- */
void top_draw(struct top *top, int cols, int rows, const char *typing,
              struct nm_buf *out);
/* Prints the view as lines, if the output is not a terminal. */
void top_print(struct top *top, size_t most);
/* Returns the number of rows that a list has on a screen of this height. */
size_t top_list_rows(int rows);

#endif
