/* SPDX-License-Identifier: Apache-2.0 */
/* Names the states of objects, so that a misspelled state does not compile.
 *
 * An object stores the text of its state, and never the number. So a state that only a
 * newer server knows passes through this version unchanged. */
#ifndef MODEL_STATES_H
#define MODEL_STATES_H

enum nm_state {
#define S(name, text) NM_##name,
#include "model/states.tbl.h"
#undef S
};

/* Returns the static text of a state, as the API and the log have it. */
const char *nm_state_text(enum nm_state state);
/* Returns whether `text` is the text of this state. `text` can be NULL. */
bool nm_state_is(const char *text, enum nm_state state);

/* LastDrain.AccessorID of a node that can end its drain and become eligible again. The
 * node was eligible when it started the drain, and no operator has intervened since. */
#define NM_DRAIN_OWNED_BY_NODE "node:self"

#endif
