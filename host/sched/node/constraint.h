/* SPDX-License-Identifier: Apache-2.0 */
/* Constraint operators for nodes and devices. Pure functions, for any thread. */
#ifndef SCHED_CONSTRAINT_H
#define SCHED_CONSTRAINT_H

#include <stdint.h>

#define OPERAND_BYTES_PER_WORK 64 /* bytes that count as one unit of ctx_count_work() */

bool sched_operator_is_distinct(const char *op);
bool sched_operator_is_order(const char *op);
bool sched_operator_is_equal(const char *op);
bool sched_operator_is_unequal(const char *op);
/* Applies version, semver, regexp or set_contains[_all|_any] to two operands that were
 * resolved successfully. Adds the cost to *work. Returns false for other operators. */
bool sched_string_operator(const char *op, const char *l, const char *r, uint64_t *work);

#endif
