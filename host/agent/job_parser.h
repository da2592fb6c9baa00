/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates the job file of an API caller in a child process. */
#ifndef NM_AGENT_JOB_PARSER_H
#define NM_AGENT_JOB_PARSER_H

#include "model/model.h"

/* The only argument of the child process, which runs the program of its parent. */
#define JOB_PARSER_ARGUMENT "--job-parser"
#define JOB_PARSER_CPU_SECONDS 10
#define JOB_PARSER_MEMORY_MB 1024

/* Evaluates a job file, and blocks for at most timeout_ns: call it on a worker thread.
 * Returns the HTTP status, and stores the body of the response in the empty buffer
 * `answer`:
 *   200  the job as JSON
 *   400  the errors of the file; also if the process crashed or reached a limit
 *   500  the reason why the process could not be started */
int job_parser_run(const struct nm_jobs_parse_request *request, int64_t timeout_ns,
                   struct nm_buf *answer);
/* Runs the child process: reads one request from stdin, writes the answer to stdout, and
 * exits. */
[[noreturn]] void job_parser_main(void);

#endif
