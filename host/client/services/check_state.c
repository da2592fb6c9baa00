/* SPDX-License-Identifier: Apache-2.0 */
/* Contains all transitions between the states of a check (check_state.h). */
#include "client/services/check_state.h"

enum check_state check_state_get_next(enum check_state state, enum check_event event)
{
    bool is_doubted = check_state_doubts_catalog(state);

    if (event == CHECK_ON_RESULT)
        return CHECK_CURRENT;
    if (event == CHECK_ON_ADD || state == CHECK_ADDED)
        return CHECK_ADDED;
    if (event == CHECK_ON_INHERIT)
        return is_doubted ? CHECK_INHERITED_DOUBTED : CHECK_INHERITED;
    if (event == CHECK_ON_DISCARD)
        return is_doubted ? CHECK_DOUBTED : CHECK_AWAITED;
    return check_state_is_inherited(state) ? CHECK_INHERITED_DOUBTED : CHECK_DOUBTED;
}

bool check_state_is_inherited(enum check_state state)
{
    return state == CHECK_INHERITED || state == CHECK_INHERITED_DOUBTED;
}

bool check_state_doubts_catalog(enum check_state state)
{
    return state == CHECK_DOUBTED || state == CHECK_INHERITED_DOUBTED ||
           state == CHECK_ADDED;
}
