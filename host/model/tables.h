/* SPDX-License-Identifier: Apache-2.0 */
/* Includes all object tables in model/objects; embedded objects come before the objects
 * that contain them. No include guard: object.h includes this file several times. */
#include "model/objects/options.tbl.h"
#include "model/objects/job.tbl.h"
#include "model/objects/node.tbl.h"
#include "model/objects/alloc.tbl.h"
#include "model/objects/eval.tbl.h"
#include "model/objects/diff.tbl.h"
#include "model/objects/client.tbl.h"
#include "model/objects/acl.tbl.h"
#include "model/objects/namespace.tbl.h"
#include "model/objects/service.tbl.h"
#include "model/objects/mesh.tbl.h"
#include "model/objects/ingress.tbl.h"
#include "model/objects/variable.tbl.h"
#include "model/objects/host_volume.tbl.h"
#include "model/objects/job_status.tbl.h"
#include "model/objects/scaling.tbl.h"
#include "model/objects/operator.tbl.h"
#include "model/objects/event.tbl.h"
#include "model/objects/csi.tbl.h"
#include "model/objects/rpc.tbl.h"
#include "model/objects/acl_rpc.tbl.h"
#include "model/objects/region_rpc.tbl.h"
#include "model/objects/order.tbl.h"
#if __has_include("model/objects/agent.tbl.h")
#include "model/objects/agent.tbl.h"
#endif
