# SPDX-License-Identifier: Apache-2.0
"""Describes each route of routes.tbl.h: its name, its purpose, an example, and the facts that only the code of its handler has.

A shape is a kind of model/kinds.h ('STRING'), an object of model/objects ('nm_job'), a name in SHAPES, a list [shape], an object
{'member': shape}, a map {'*': shape}, alternatives (shape, shape or None), or a set of texts."""
import functools
import typing


class Operation(typing.NamedTuple):
    method: str
    path: str
    name: str  # Generated clients use this name for their function, so it must not change.
    text: str  # The first sentence is the summary.
    example: str = ''  # values of path and query parameters, as a query string; $NAME is an ID that the cluster has chosen
    data: object = None  # example of the body
    query: str = ''  # parameters that the route's row lacks; "name!" is required
    shapes: dict = {}  # shapes of parameters that are narrower than in PARAMETERS
    body: object = None  # shape of the body, if code reads it
    answer: object = None  # shape of the JSON answer, if code writes it; '' for none
    media: str = ''  # content types of answers that are not one JSON value
    rpc: str = ''  # the RPC method that a handler calls
    rights: str = ''  # rights that code checks; {} is the right in the tables, {READ_JOB} a right of acl/needs.tbl.h
    status: int = 200
    others: list = []  # further answers: (status, description, {content type: shape})


GET, PUT, POST, DELETE = (functools.partial(Operation, method) for method in ('GET', 'PUT', 'POST', 'DELETE'))
JSON = 'application/json'

INTRODUCTION = '''\
Send the secret ID of a token in the header `X-Nomad-Token`, or as `Authorization: Bearer`. If access control is disabled, no rights are required.
`PolicyOverride` in a body also needs `sentinel-override` in the namespace.

Most routes with `PUT` also accept `POST`. Durations are numbers of nanoseconds, unless a member is a string. An empty list or map can be `null`.
Later versions can add members to objects. An error has a status of 400 or more, and its reason as plain text. As in Nomad, many invalid requests get the status 500.'''

PATH_EXAMPLES = {'JobID': 'shop', 'NodeID': '$NODE_ID', 'AllocID': '$ALLOC_ID', 'EvalID': '$EVAL_ID', 'DeploymentID': '$DEPLOYMENT_ID',
                 'Path': 'shop/mail'}

PARAMETERS = {
    'region': ('STRING', 'region that answers; default: the region of the agent'),
    'namespace': ('STRING', 'namespace of the objects; default: `default`; most lists accept `*` for all'),
    'stale': ('BOOL', 'let any server answer, not only the leader'),
    'index': ('UINT', 'wait for a change after this Raft index, from the header `X-Nomad-Index` of an earlier answer'),
    'wait': ('STRING', 'longest time to wait with `index`, such as `30s`'),
    'prefix': ('STRING', 'start of the IDs, names or paths; not all lists support it'),
    'filter': ('STRING', 'condition for the objects, such as `Status == "running"`; not all lists support it'),
    'per_page': ('INT', 'number of objects on a page; not all lists support it'),
    'next_token': ('STRING', 'start of the page, from the header `X-Nomad-NextToken` of the previous page'),
    'reverse': ('BOOL', 'reverse the order; not all lists support it'),
    'X-Nomad-CSI-Secrets': ('STRING', 'header with secrets for the storage: `key=value,key=value`'),
    'action': ('STRING', 'name of the action'),
    'address': (['STRING'], 'host and port of a server'),
    'algo': ('STRING', 'encryption algorithm of the key'),
    'all': ('BOOL', 'include those of an earlier job with the same ID'),
    'allocID': ('STRING', 'ID of the allocation'),
    'alloc_id': ('STRING', 'ID of the allocation'),
    'ban': ('BOOL', 'prevent the machine from registering again'),
    'cas': ('UINT', 'change the object only if this is its `ModifyIndex`'),
    'choose': ('STRING', 'stable selection of instances: their number, a vertical bar, and a key'),
    'command': ('STRING', 'program and arguments, as a JSON list'),
    'destination': ('STRING', 'service that receives the connections'),
    'diff_tag': ('STRING', 'tag of the version to compare with'),
    'diff_version': ('UINT', 'version to compare with'),
    'diffs': ('BOOL', 'include the differences between the versions'),
    'eval_priority': ('INT', 'priority of the evaluation, 1 to 100'),
    'follow': ('BOOL', 'keep the connection open, and send new data'),
    'force': ('BOOL', 'skip the checks that protect the object'),
    'format': ('STRING', 'format of a metrics plugin, such as `prometheus`; default: JSON'),
    'full': ('BOOL', 'encrypt all variables with the new key'),
    'global': ('BOOL', 'stop the job in all its regions'),
    'group': ('STRING', 'name of the task group'),
    'history': ('BOOL', 'include the usage of the last hour'),
    'health': ('BOOL', 'include the health of each job or allocation'),
    'id': ('STRING', 'Raft ID of the server'),
    'idempotency_token': ('STRING', 'text that prevents a repeated request from creating a second job'),
    'include_children': ('BOOL', 'include dispatched jobs and launches of periodic jobs'),
    'job': ('STRING', 'ID of the job'),
    'job_id': ('STRING', 'ID of the job'),
    'limit': ('INT', 'largest number of bytes'),
    'lock-acquire': ('STRING', 'if present, acquire the lock of the variable'),
    'lock-release': ('STRING', 'if present, release the lock with `Lock.ID`'),
    'lock-renew': ('STRING', 'if present, renew the lock with `Lock.ID`'),
    'log_json': ('BOOL', 'format the lines as JSON'),
    'log_level': ('STRING', 'lowest level of the lines; default: `INFO`'),
    'logs_since': ('STRING', 'age of the oldest line, such as `1h`'),
    'meta': ('BOOL', 'include the metadata of each job'),
    'need': (['STRING'], 'name of a right, such as `SCALE_JOB`'),
    'no_shutdown_delay': ('BOOL', 'skip the `shutdown_delay`'),
    'node': ('STRING', 'ID of the node, or name of the server'),
    'node_id': ('STRING', 'ID of the node'),
    'node_pool': ('STRING', 'name of the node pool'),
    'nodes': ('UINT', 'largest number of nodes in the answer'),
    'offset': ('INT', 'position of the first byte'),
    'on_disk': ('BOOL', 'read the log file of the agent'),
    'origin': ({'start', 'end'}, '`start` or `end`: the point from which `offset` counts'),
    'os': ('BOOL', 'include the operating system'),
    'passing': ('BOOL', 'return only instances whose checks pass'),
    'path': ('STRING', 'path in the folder of the allocation'),
    'plain': ('BOOL', 'send plain text instead of JSON frames'),
    'plugin_id': ('STRING', 'ID of the CSI plugin'),
    'prune': ('BOOL', 'remove the server from the list of members at once'),
    'publish_time': ('INT', 'time at which the key becomes active, in nanoseconds since 1970'),
    'purge': ('BOOL', 'also delete the job and its versions'),
    'rebalance': ('BOOL', 'include the moves that a rebalance would make'),
    'related': ('BOOL', 'include the related evaluations'),
    'reschedule': ('BOOL', 'treat the replacement as a rescheduling'),
    'resources': ('BOOL', 'include the resources'),
    'retry': ('BOOL', 'run a failed allocation again'),
    'revoke': ('BOOL', 'stop trusting the previous roots at once'),
    'server_id': ('STRING', 'name of the server, or `leader`'),
    'service_name': ('STRING', 'systemd unit whose journal is read'),
    'snapshot_id': ('STRING', 'ID of the snapshot in the storage'),
    'source': ('STRING', 'service that opens the connections'),
    'source_namespace': ('STRING', 'namespace of the source'),
    'status': ('STRING', 'status of the evaluations'),
    'task': ('STRING', 'name of the task'),
    'task_group': ('STRING', 'name of the task group'),
    'task_states': ('BOOL', 'include the states of the tasks; default: true'),
    'times': ('BOOL', 'add `Times` to frames: pairs of an index in the data and the Unix milliseconds at which it was written'),
    'topic': (['STRING'], 'topic, or `topic:key`; default: all'),
    'tty': ('BOOL', 'give the command a terminal'),
    'type': ('STRING', 'type to select'),
    'version': ('UINT', 'version of the job'),
    'volume_name': ('STRING', 'name of the volume'),
    'ws_handshake': ('BOOL', 'read the token from the first message'),
}


def members(kind, names):
    return dict.fromkeys(names.split(), kind)


SHAPES = {
    'AgentSelf': {'config': {'*': 'ANY'}, 'stats': {'*': 'MAP'}, 'member': {
        'Addr': ('STRING', None), 'Tags': 'MAP', **members('STRING', 'Name Status'),
        **members('INT', 'Port DelegateCur DelegateMax DelegateMin ProtocolCur ProtocolMax ProtocolMin')}},
    'AgentHealth': members({'ok': 'BOOL', 'message': 'STRING'}, 'client server'),
    'AgentSchedulers': {'server_id': 'STRING',
                        'schedulers': [{'enabled_schedulers': 'STRINGS', **members('STRING', 'id started status workload_status')}]},
    'SchedulerSettings': {'enabled_schedulers': 'STRINGS', 'num_schedulers': 'INT', 'server_id': 'STRING'},
    'AutopilotSettings': {**members('BOOL', 'CleanupDeadServers DisableUpgradeMigration EnableCustomUpgrades EnableRedundancyZones'),
                          **members('STRING', 'LastContactThreshold ServerStabilizationTime'),
                          **members('INT', 'MaxTrailingLogs MinQuorum CreateIndex ModifyIndex')},
    'GossipKeys': {'Messages': 'MAP', 'Keys': 'INTMAP', 'NumNodes': 'INT'},
    'LicenseReply': {'ConfigOutdated': 'BOOL', 'License': {
        **members('STRING', 'CustomerID InstallationID LicenseID Product'), **members('STRINGS', 'Features Modules'),
        **members('TIME', 'ExpirationTime IssueTime StartTime TerminationTime'), 'Flags': 'MAP', 'NonProduction': 'BOOL'}},
    'MachineRequest': members('STRING', 'Name Address PublicKey'),
    'MachineAdmission': {**members('STRING', 'Role Region Address NodePool CA Cert Encrypt Issuer IssuerKey'), 'Servers': 'STRINGS', 'Jobs': 'BOOL'},
    'Metric': {'Name': 'STRING', 'Labels': 'MAP', 'Count': 'UINT', **members('FLOAT', 'Value Max Mean Min Rate Stddev Sum')},
    'Metrics': {**members(['Metric'], 'Counters Gauges Points PrecisionGauges Samples'), 'Timestamp': 'STRING'},
    'OpenIDConfiguration': {**members('STRING', 'issuer jwks_uri'),
                            **members('STRINGS', 'id_token_signing_alg_values_supported response_types_supported subject_types_supported')},
}

JOB = {'Job': {'ID': 'clock', 'TaskGroups': [{'Name': 'clock', 'Tasks': [
    {'Name': 'wait', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['3600']}}]}]}}
DEPLOYMENT = {'DeploymentID': '$DEPLOYMENT_ID'}
WRITABLE = {'RequestedCapabilities': [{'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}]}
CSI_VOLUME = {'ID': 'orders', 'Name': 'orders', 'PluginID': 'disks', **WRITABLE}
CSI_EXISTING = {'Volumes': [CSI_VOLUME | {'ExternalID': 'disk-17'}]}
QUOTA = {'Name': 'small', 'Limits': [{'Region': 'global', 'RegionLimit': {'MemoryMB': 4096}}]}
TOKEN = {'Name': 'dashboard', 'Type': 'client', 'Policies': ['viewer']}
ROLE = {'Name': 'support', 'Policies': [{'Name': 'viewer'}]}
AUTH_METHOD = {'Name': 'company', 'Type': 'JWT', 'TokenLocality': 'local', 'MaxTokenTTL': '1h',
               'Config': {'JWKSURL': 'https://login.example.com/keys', 'BoundAudiences': ['nomad']}}
RULE = {'AuthMethod': 'company', 'BindType': 'policy', 'BindName': 'viewer'}
OIDC = {'AuthMethodName': 'staff', 'RedirectURI': 'http://localhost:4649/oidc/callback', 'ClientNonce': '$NONCE'}
MACHINE = {'data': {'Name': 'rack2-7', 'Address': '10.0.0.27', 'PublicKey': '$PUBLIC_KEY'}, 'body': 'MachineRequest', 'answer': 'MachineAdmission'}

CONFLICT = 409, 'The index or the lock does not match. The text is the current variable as JSON.', {'text/plain': 'STRING'}
FRAMES = 'The answer is a sequence of JSON objects, whose member `Data` has the bytes in base64.'
FILE_ERRORS = 'As in Nomad, errors also have the status 200, so request the status of the file first.'
ADMISSION = '{}, and the rights for the volumes and CSI plugins of the job'
EXEC = '{}; if the task can access the files of the node, also `alloc-node-exec`'
OWN = 'a management token, or a token that has this '
QUOTAS = '{QUOTA_READ}, or any right in a namespace with this quota'
SERVICES = '{READ_JOB}, or a workload identity'
SEARCH = 'the right to read the objects; others are omitted'
SHARED_STORAGE = '; if the request can reach the storage of another namespace, also `csi-register-plugin`'
WITH_PLUGIN = '{}, and {PLUGIN_READ}' + SHARED_STORAGE

SECTIONS = {}
SECTIONS['Jobs'] = [
    GET('/v1/jobs', 'listJobs', 'Lists the jobs.', 'health=true'),
    PUT('/v1/jobs', 'registerJob', 'Creates or updates a job.', data=JOB, rights=ADMISSION),
    PUT('/v1/jobs/parse', 'parseJob', 'Converts a job file to JSON.', data={'JobHCL': 'job "clock" {}', 'Canonicalize': True},
        query='namespace', body='nm_jobs_parse_request', answer='nm_job'),
    GET('/v1/jobs/health', 'listJobHealth', 'Lists the health of the jobs, with its reason.'),
    GET('/v1/jobs/statuses', 'listJobStatuses', 'Lists the jobs with their allocations and their latest deployment.'),
    POST('/v1/jobs/statuses', 'selectJobStatuses', 'Lists selected jobs with their allocations and their latest deployment.',
         data={'Jobs': [{'ID': 'shop', 'Namespace': 'default'}]}),
    PUT('/v1/validate/job', 'validateJob', 'Checks a job without storing it.', data=JOB),
    GET('/v1/job/{JobID}', 'getJob', 'Returns a job.'),
    PUT('/v1/job/{JobID}', 'updateJob', 'Creates or updates the job with this ID.', 'JobID=clock', JOB, rights=ADMISSION),
    DELETE('/v1/job/{JobID}', 'stopJob', 'Stops a job.', 'JobID=clock', rights='{}; with `purge`, {PURGE_JOB}'),
    PUT('/v1/job/{JobID}/evaluate', 'evaluateJob', 'Runs the scheduler for a job.', data={'JobID': 'shop'}),
    GET('/v1/job/{JobID}/allocations', 'listJobAllocations', 'Lists the allocations of a job.'),
    GET('/v1/job/{JobID}/evaluations', 'listJobEvaluations', 'Lists the evaluations of a job.'),
    GET('/v1/job/{JobID}/deployments', 'listJobDeployments', 'Lists the deployments of a job.'),
    GET('/v1/job/{JobID}/deployment', 'getJobDeployment', 'Returns the latest deployment of a job.'),
    PUT('/v1/job/{JobID}/periodic/force', 'launchJob', 'Launches a periodic job now.', 'JobID=backup'),
    PUT('/v1/job/{JobID}/plan', 'planJob', 'Returns the changes that a job would cause.', 'JobID=clock', JOB | {'Diff': True}, rights=ADMISSION),
    GET('/v1/job/{JobID}/explain', 'explainJob', 'Explains which nodes can run a task group.', 'group=web'),
    GET('/v1/job/{JobID}/order', 'getJobOrder', 'Returns the conditions that the groups of a job wait for.'),
    PUT('/v1/job/{JobID}/rebalance', 'rebalanceJob', 'Moves allocations of a job to better nodes.'),
    GET('/v1/job/{JobID}/summary', 'getJobSummary', 'Counts the allocations of a job by group and status.'),
    PUT('/v1/job/{JobID}/dispatch', 'dispatchJob', 'Starts an instance of a parameterized job.', 'JobID=invoice', {'Meta': {'customer': '1042'}},
        query='idempotency_token'),
    PUT('/v1/job/{JobID}/dispatch/payload', 'dispatchJobPayload', 'Starts an instance of a parameterized job, with the body as its payload.',
        'JobID=invoice', '3 chairs', query='idempotency_token', body='BINARY'),
    PUT('/v1/job/{JobID}/scale', 'scaleJob', 'Changes the count of a task group.', data={'Target': {'Group': 'web'}, 'Count': 2}),
    GET('/v1/job/{JobID}/scale', 'getJobScale', 'Returns the counts and scaling events of a job.'),
    GET('/v1/job/{JobID}/versions', 'listJobVersions', 'Lists the versions of a job.', 'diffs=true'),
    PUT('/v1/job/{JobID}/versions/{Name}/tag', 'tagJobVersion', 'Gives a version a name.', 'Name=spring', {'Version': 0}),
    DELETE('/v1/job/{JobID}/versions/{Name}/tag', 'untagJobVersion', 'Removes the name of a version.', 'Name=spring'),
    PUT('/v1/job/{JobID}/revert', 'revertJob', 'Restores an earlier version of a job.', data={'JobID': 'shop', 'JobVersion': 0}, rights=ADMISSION),
    PUT('/v1/job/{JobID}/stable', 'setJobStability', 'Marks a version as stable or unstable.',
        data={'JobID': 'shop', 'JobVersion': 0, 'Stable': True}, rights=ADMISSION),
    GET('/v1/job/{JobID}/services', 'listJobServices', 'Lists the service instances of a job.'),
    GET('/v1/job/{JobID}/submission', 'getJobSubmission', 'Returns the job file of a version.', 'version=0', query='version!'),
    GET('/v1/job/{JobID}/actions', 'listJobActions', 'Lists the actions of a job.', answer=['nm_job_action']),
    GET('/v1/job/{JobID}/action', 'runJobAction', 'Runs an action in a task, over a WebSocket.', 'allocID=$ALLOC_ID&task=server&action=date',
        query='allocID! task! action! tty ws_handshake', rpc='allocations_exec', rights=EXEC, status=101),
]
SECTIONS['Nodes'] = [
    GET('/v1/nodes', 'listNodes', 'Lists the nodes.', 'resources=true'),
    GET('/v1/node/{NodeID}', 'getNode', 'Returns a node.'),
    PUT('/v1/node/{NodeID}/evaluate', 'evaluateNode', 'Runs the scheduler for the jobs of a node.'),
    GET('/v1/node/{NodeID}/allocations', 'listNodeAllocations', 'Lists the allocations of a node.', rights='{}, and {READ_JOB} of each allocation'),
    PUT('/v1/node/{NodeID}/drain', 'drainNode', 'Moves all allocations away from a node. A request without `DrainSpec` cancels the drain.',
        data={'DrainSpec': {'Deadline': 600 * 10 ** 9}}, body='nm_drain_body'),
    PUT('/v1/node/{NodeID}/eligibility', 'setNodeEligibility', 'Allows or prevents new allocations on a node.', data={'Eligibility': 'eligible'}),
    PUT('/v1/node/{NodeID}/purge', 'purgeNode', 'Removes a node from the cluster.'),
    GET('/v1/node/pools', 'listNodePools', 'Lists the node pools.', rights='`read` for each node pool'),
    PUT('/v1/node/pools', 'createNodePool', 'Creates or updates a node pool.', data={'Name': 'edge'}, rights='`write` for the node pool'),
    GET('/v1/node/pool/{Name}', 'getNodePool', 'Returns a node pool.', 'Name=edge', rights='`read` for the node pool'),
    PUT('/v1/node/pool/{Name}', 'updateNodePool', 'Creates or updates the node pool with this name.', 'Name=edge',
        {'Name': 'edge', 'Description': 'Machines in the stores'}, rights='`write` for the node pool'),
    DELETE('/v1/node/pool/{Name}', 'deleteNodePool', 'Deletes a node pool.', 'Name=edge', rights='`delete` for the node pool'),
    GET('/v1/node/pool/{Name}/nodes', 'listNodePoolNodes', 'Lists the nodes of a pool.', 'Name=default', rights='{NODE_READ}, and `read` for the node pool'),
    GET('/v1/node/pool/{Name}/jobs', 'listNodePoolJobs', 'Lists the jobs of a pool.', 'Name=default', rights='{}, and `read` for the node pool'),
    GET('/v1/client/stats', 'getNodeStats', 'Returns the resource usage of a node.'),
    PUT('/v1/client/gc', 'collectNodeGarbage', 'Deletes the files of terminated allocations on a node.'),
    GET('/v1/client/metadata', 'getNodeMetadata', 'Returns the metadata of a node.'),
    POST('/v1/client/metadata', 'setNodeMetadata', 'Changes the metadata of a node. The value `null` removes a key.', data={'Meta': {'aisle': '4'}},
         query='node_id'),
    GET('/v1/client/identity', 'getNodeIdentity', 'Returns the claims of the identity of a node.'),
    PUT('/v1/client/identity/renew', 'renewNodeIdentity', 'Lets a node renew its identity.', data={'NodeID': '$NODE_ID'}, answer='nm_empty'),
]
SECTIONS['Allocations'] = [
    GET('/v1/allocations', 'listAllocations', 'Lists the allocations.', 'resources=true'),
    GET('/v1/allocation/{AllocID}', 'getAllocation', 'Returns an allocation.'),
    PUT('/v1/allocation/{AllocID}/stop', 'stopAllocation', 'Stops an allocation, which the scheduler then replaces.'),
    GET('/v1/allocation/{AllocID}/services', 'listAllocationServices', 'Lists the service instances of an allocation.'),
    GET('/v1/allocation/{AllocID}/checks', 'getAllocationChecks', 'Returns the results of the health checks.'),
    GET('/v1/client/allocation/{AllocID}/checks', 'getClientAllocationChecks', 'Returns the results of the health checks, with CORS headers.'),
    GET('/v1/client/allocation/{AllocID}/stats', 'getAllocationStats', 'Returns the resource usage of an allocation.'),
    PUT('/v1/client/allocation/{AllocID}/signal', 'signalAllocation', 'Sends a signal to tasks.', data={'Task': 'server', 'Signal': 'SIGCONT'}),
    PUT('/v1/client/allocation/{AllocID}/restart', 'restartAllocation', 'Restarts tasks.', data={'TaskName': 'server'}, body='nm_alloc_restart_body'),
    PUT('/v1/client/allocation/{AllocID}/gc', 'collectAllocation', 'Deletes the files of a terminated allocation.'),
    GET('/v1/client/allocation/{AllocID}/exec', 'execAllocation', 'Runs a command in a task, over a WebSocket.', 'task=server&command=["date"]',
        query='task! command! tty ws_handshake', rpc='allocations_exec', rights=EXEC, status=101),
    GET('/v1/client/allocation/{AllocID}/pause', 'getTaskPause', 'Returns whether a task is paused.', 'task=server'),
    PUT('/v1/client/allocation/{AllocID}/pause', 'setTaskPause', 'Overrides the schedule of a task. The states are `pause`, `run` and `scheduled`.',
        data={'Task': 'server', 'ScheduleState': 'run'}, body='nm_alloc_pause_body'),
    GET('/v1/client/allocation/{AllocID}/snapshot', 'getAllocationDisk', 'Returns the ephemeral disk as a tar archive, for a migration.',
        media='application/octet-stream', rights='the migration token of the allocation'),
    GET('/v1/client/fs/ls/{AllocID}', 'listFiles', 'Lists a folder of an allocation.', 'path=alloc/logs', query='path'),
    GET('/v1/client/fs/stat/{AllocID}', 'statFile', 'Returns the status of a file.', 'path=alloc/logs/server.stdout.0', query='path!'),
    GET('/v1/client/fs/cat/{AllocID}', 'readFile', f'Returns a file. {FILE_ERRORS}', 'path=alloc/logs/server.stdout.0', query='path!',
        rpc='fs_stream', media='text/plain */*'),
    GET('/v1/client/fs/readat/{AllocID}', 'readFilePart', f'Returns a part of a file. {FILE_ERRORS}', 'path=alloc/logs/server.stdout.0&offset=0&limit=80',
        query='path! offset! limit', rpc='fs_stream', media='text/plain */*'),
    GET('/v1/client/fs/stream/{AllocID}', 'streamFile', f'Streams a file. {FRAMES}', 'path=alloc/logs/server.stdout.0&follow=false',
        query='path! follow offset origin', rpc='fs_stream', media='text/plain'),
    GET('/v1/client/fs/logs/{AllocID}', 'streamLogs', f'Streams the output of a task. The types are `stdout` and `stderr`. {FRAMES}',
        'task=server&type=stdout&plain=true', query='task! type! follow plain times offset origin', rpc='fs_logs', media=f'text/plain {JSON}'),
]
SECTIONS['Evaluations'] = [
    GET('/v1/evaluations', 'listEvaluations', 'Lists the evaluations.', 'job=shop'),
    DELETE('/v1/evaluations', 'deleteEvaluations', 'Deletes evaluations. Pause the evaluation broker first.', data={'Filter': 'JobID == "old-shop"'}),
    GET('/v1/evaluations/count', 'countEvaluations', 'Counts the evaluations.', query='prefix filter'),
    GET('/v1/evaluation/{EvalID}', 'getEvaluation', 'Returns an evaluation.'),
    GET('/v1/evaluation/{EvalID}/allocations', 'listEvaluationAllocations', 'Lists the allocations of an evaluation.'),
]
SECTIONS['Deployments'] = [
    GET('/v1/deployments', 'listDeployments', 'Lists the deployments.'),
    GET('/v1/deployment/{DeploymentID}', 'getDeployment', 'Returns a deployment.'),
    GET('/v1/deployment/allocations/{DeploymentID}', 'listDeploymentAllocations', 'Lists the allocations of a deployment.'),
    PUT('/v1/deployment/allocation-health/{DeploymentID}', 'setAllocationHealth', 'Marks allocations as healthy or unhealthy.',
        data=DEPLOYMENT | {'HealthyAllocationIDs': ['$CANARY_ID']}),
    PUT('/v1/deployment/promote/{DeploymentID}', 'promoteDeployment', 'Promotes the canaries of a deployment.', data=DEPLOYMENT | {'All': True}),
    PUT('/v1/deployment/pause/{DeploymentID}', 'pauseDeployment', 'Pauses or resumes a deployment.', data=DEPLOYMENT | {'Pause': True}),
    PUT('/v1/deployment/unblock/{DeploymentID}', 'unblockDeployment', 'Completes a deployment that waits for other regions.', data=DEPLOYMENT),
    PUT('/v1/deployment/fail/{DeploymentID}', 'failDeployment', 'Marks a deployment as failed.'),
]
SECTIONS['Volumes'] = [
    GET('/v1/volumes', 'listVolumes', 'Lists the volumes of the type `host` or `csi`.', 'type=host', query='type! node_id node_pool plugin_id',
        rpc='host_volume_list', answer=[('nm_host_volume_stub', 'nm_csi_vol_list_stub')], rights='{}; for CSI volumes, {CSI_LIST}'),
    PUT('/v1/volumes', 'registerVolumes', 'Registers existing CSI volumes.', data=CSI_EXISTING, rpc='csi_volume_register',
        body='nm_csi_volume_register_request', answer='nm_csi_volumes_response', rights=WITH_PLUGIN),
    PUT('/v1/volume/host/create', 'createHostVolume', 'Creates a host volume.', data={'Volume': {'Name': 'uploads', 'PluginID': 'mkdir', **WRITABLE}}),
    PUT('/v1/volume/host/register', 'registerHostVolume', 'Registers an existing folder as a host volume.',
        data={'Volume': {'Name': 'photos', 'NodeID': '$NODE_ID', 'HostPath': '$FOLDER', **WRITABLE}}),
    GET('/v1/volume/host/{ID}', 'getHostVolume', 'Returns a host volume.', 'ID=$VOLUME_ID'),
    DELETE('/v1/volume/host/{ID}', 'deleteHostVolume', 'Deletes a host volume.', 'ID=$VOLUME_ID'),
    GET('/v1/volumes/claims', 'listVolumeClaims', 'Lists the claims of task groups on sticky host volumes.'),
    DELETE('/v1/volumes/claim/{ClaimID}', 'deleteVolumeClaim', 'Deletes a claim on a sticky host volume.', 'ClaimID=$CLAIM_ID'),
    GET('/v1/plugins', 'listCsiPlugins', 'Lists the CSI plugins. The type must be `csi`.', 'type=csi', query='type!', rpc='csi_plugin_list',
        shapes={'type': {'csi'}}, answer=['nm_csi_plugin_list_stub']),
    GET('/v1/plugin/csi/{ID}', 'getCsiPlugin', 'Returns a CSI plugin.', 'ID=disks'),
    GET('/v1/volume/csi/{ID}', 'getCsiVolume', 'Returns a CSI volume.', 'ID=orders'),
    PUT('/v1/volume/csi/{ID}', 'registerCsiVolume', 'Registers an existing CSI volume.', 'ID=orders', CSI_EXISTING, rights=WITH_PLUGIN),
    DELETE('/v1/volume/csi/{ID}', 'deregisterCsiVolume', 'Deregisters a CSI volume, and keeps its data.', 'ID=orders', query='force'),
    PUT('/v1/volume/csi/{ID}/create', 'createCsiVolume', 'Creates a volume in the storage.', 'ID=orders', {'Volumes': [CSI_VOLUME]}, rights=WITH_PLUGIN),
    DELETE('/v1/volume/csi/{ID}/delete', 'deleteCsiVolume', 'Deletes a CSI volume and its data.', 'ID=orders', query='X-Nomad-CSI-Secrets', rights=WITH_PLUGIN),
    DELETE('/v1/volume/csi/{ID}/detach', 'detachCsiVolume', 'Detaches a CSI volume from a node.', 'ID=orders&node=$NODE_ID', query='node!',
           rights='{}, and {PLUGIN_READ}'),
    GET('/v1/volumes/external', 'listExternalVolumes', 'Lists the volumes in the storage.', 'plugin_id=disks', query='plugin_id! per_page next_token'),
    GET('/v1/volumes/snapshot', 'listVolumeSnapshots', 'Lists the snapshots in the storage.', 'plugin_id=disks',
        query='plugin_id! per_page next_token X-Nomad-CSI-Secrets', rights='{}' + SHARED_STORAGE),
    PUT('/v1/volumes/snapshot', 'createVolumeSnapshots', 'Creates snapshots of CSI volumes.',
        data={'Snapshots': [{'SourceVolumeID': 'orders', 'PluginID': 'disks', 'Name': 'monday'}]}, rights=WITH_PLUGIN),
    DELETE('/v1/volumes/snapshot', 'deleteVolumeSnapshot', 'Deletes a snapshot in the storage.', 'plugin_id=disks&snapshot_id=monday',
           query='plugin_id! snapshot_id! X-Nomad-CSI-Secrets', rights=WITH_PLUGIN),
]
SECTIONS['Services'] = [
    GET('/v1/services', 'listServices', 'Lists the services by namespace.', rights=SERVICES),
    GET('/v1/service/{ServiceName}', 'getService', 'Lists the instances of a service.', 'ServiceName=shop', rights=SERVICES),
    DELETE('/v1/service/{Name}/{ID}', 'deleteServiceInstance', 'Deletes the registration of an instance.', 'Name=shop&ID=$INSTANCE_ID'),
    GET('/v1/ingress/routes', 'listIngressRoutes', 'Lists the public addresses of services.'),
    GET('/v1/intentions', 'listIntentions', 'Lists the rules for connections in the service mesh.'),
    GET('/v1/intentions/check', 'checkIntention', 'Returns whether a service can connect to another one.', 'source=shop&destination=stock'),
    PUT('/v1/intention', 'setIntention', 'Allows or denies connections between two services.',
        data={'Source': 'shop', 'Destination': 'stock', 'Action': 'allow'}),
    DELETE('/v1/intention', 'deleteIntention', 'Deletes a rule for connections.', 'source=shop&destination=stock'),
    GET('/v1/operator/authority', 'getAuthority', 'Returns the root certificates of the service mesh.'),
    PUT('/v1/operator/authority/rotate', 'rotateAuthority', 'Creates a new root certificate for the service mesh.'),
]
SECTIONS['Variables'] = [
    GET('/v1/vars', 'listVariables', 'Lists the variables without their items.', rights='`list` for each path'),
    GET('/v1/var/{Path}', 'getVariable', 'Returns a variable.', rights='`read` for the path'),
    PUT('/v1/var/{Path}', 'setVariable', 'Stores a variable, or changes its lock.', data={'Items': {'sender': 'shop@example.com'}},
        query='cas lock-acquire lock-renew lock-release', rpc='variables_apply', body='nm_variable_decrypted', answer='nm_variable_decrypted',
        rights='`write` for the path', others=[(204, 'The change is stored, and the answer has no variable.', {}), CONFLICT]),
    DELETE('/v1/var/{Path}', 'deleteVariable', 'Deletes a variable.', query='cas', rpc='variables_apply', rights='`destroy` for the path',
           status=204, others=[CONFLICT]),
]
SECTIONS['Namespaces and policies'] = [
    GET('/v1/namespaces', 'listNamespaces', 'Lists the namespaces.', rights='any right in each namespace'),
    PUT('/v1/namespace', 'createNamespace', 'Creates or updates a namespace.', data={'Name': 'sales'}),
    GET('/v1/namespace/{Name}', 'getNamespace', 'Returns a namespace.', 'Name=sales', rights='any right in the namespace'),
    PUT('/v1/namespace/{Name}', 'updateNamespace', 'Creates or updates the namespace with this name.', 'Name=sales',
        {'Name': 'sales', 'Description': 'Jobs of the sales team'}),
    DELETE('/v1/namespace/{Name}', 'deleteNamespace', 'Deletes a namespace.', 'Name=sales'),
    GET('/v1/quotas', 'listQuotas', 'Lists the quotas.', rights=QUOTAS),
    GET('/v1/quota-usages', 'listQuotaUsages', 'Lists the usage of the quotas.', rights=QUOTAS),
    GET('/v1/quota/usage/{Name}', 'getQuotaUsage', 'Returns the usage of a quota.', 'Name=small', rights=QUOTAS),
    PUT('/v1/quota', 'createQuota', 'Creates or updates a quota.', data=QUOTA),
    GET('/v1/quota/{Name}', 'getQuota', 'Returns a quota.', 'Name=small', rights=QUOTAS),
    PUT('/v1/quota/{Name}', 'updateQuota', 'Creates or updates the quota with this name.', 'Name=small', QUOTA),
    DELETE('/v1/quota/{Name}', 'deleteQuota', 'Deletes a quota.', 'Name=small'),
    GET('/v1/sentinel/policies', 'listSentinelPolicies', 'Lists the admission policies.'),
    GET('/v1/sentinel/policy/{Name}', 'getSentinelPolicy', 'Returns an admission policy.', 'Name=priority'),
    PUT('/v1/sentinel/policy/{Name}', 'setSentinelPolicy', 'Creates or updates an admission policy.', 'Name=priority',
        {'Scope': 'submit-job', 'EnforcementLevel': 'advisory', 'Policy': 'main = rule { job.priority < 80 }'}),
    DELETE('/v1/sentinel/policy/{Name}', 'deleteSentinelPolicy', 'Deletes an admission policy.', 'Name=priority'),
]
SECTIONS['Scaling'] = [
    GET('/v1/scaling/policies', 'listScalingPolicies', 'Lists the scaling policies.', 'type=horizontal'),
    GET('/v1/scaling/policy/{ID}', 'getScalingPolicy', 'Returns a scaling policy.', 'ID=$POLICY_ID'),
    GET('/v1/recommendations', 'listRecommendations', 'Lists the recommendations for the resources of tasks.'),
    PUT('/v1/recommendation', 'setRecommendation', 'Creates or updates a recommendation.',
        data={'JobID': 'shop', 'Group': 'web', 'Task': 'server', 'Resource': 'MemoryMB', 'Value': 96}),
    GET('/v1/recommendation/{RecommendationID}', 'getRecommendation', 'Returns a recommendation.', 'RecommendationID=$RECOMMENDATION_ID'),
    PUT('/v1/recommendations/apply', 'applyRecommendations', 'Applies or dismisses recommendations.', data={'Apply': ['$RECOMMENDATION_ID']}),
]
SECTIONS['Cluster'] = [
    PUT('/v1/search', 'searchPrefix', 'Finds objects by the start of their ID.', data={'Prefix': 'sh', 'Context': 'all'}, rights=SEARCH),
    PUT('/v1/search/fuzzy', 'searchFuzzy', 'Finds objects by a part of their name.', data={'Text': 'hop', 'Context': 'all'}, rights=SEARCH),
    GET('/v1/event/stream', 'streamEvents', 'Streams the changes of the cluster. Each line is a JSON object with `Index` and `Events`, or `{}`.',
        'topic=Job:shop&index=1', query='topic index', rpc='event_stream', media=JSON, rights='the right to read the objects of each topic'),
    GET('/v1/status/leader', 'getLeader', 'Returns the RPC address of the leader.'),
    GET('/v1/status/peers', 'listPeers', 'Lists the RPC addresses of the servers.'),
    GET('/v1/regions', 'listRegions', 'Lists the regions.'),
    GET('/v1/operator/raft/configuration', 'getRaftConfiguration', 'Lists the servers in the Raft configuration.'),
    DELETE('/v1/operator/raft/peer', 'removeRaftPeer', 'Removes a server from the Raft configuration.', 'id=$SERVER_ID', query='id!'),
    PUT('/v1/operator/raft/transfer-leadership', 'transferLeadership', 'Makes a server the leader.', 'id=$SERVER_ID'),
    GET('/v1/operator/autopilot/configuration', 'getAutopilot', 'Returns the settings of the autopilot.', answer='AutopilotSettings'),
    PUT('/v1/operator/autopilot/configuration', 'setAutopilot', 'Replaces the settings of the autopilot.', query='cas', body='AutopilotSettings', answer='BOOL',
        data={'CleanupDeadServers': True, 'LastContactThreshold': '2s', 'MaxTrailingLogs': 800, 'ServerStabilizationTime': '20s'}),
    GET('/v1/operator/autopilot/health', 'getServerHealth', 'Returns the health of the servers.',
        others=[(429, 'A server is unhealthy, or the caller has too many connections.', {JSON: 'nm_operator_health_reply', 'text/plain': 'STRING'})]),
    GET('/v1/operator/scheduler/configuration', 'getSchedulerConfiguration', 'Returns the settings of the scheduler.'),
    PUT('/v1/operator/scheduler/configuration', 'setSchedulerConfiguration', 'Replaces the settings of the scheduler.',
        data={'SchedulerAlgorithm': 'spread'}, query='cas'),
    GET('/v1/operator/keyring/keys', 'listRootKeys', 'Lists the keys that encrypt variables and sign identities.'),
    PUT('/v1/operator/keyring/rotate', 'rotateRootKey', 'Creates a new root key.', query='full publish_time'),
    DELETE('/v1/operator/keyring/key/{KeyID}', 'deleteRootKey', 'Deletes an inactive root key.', 'KeyID=$KEY_ID', query='force'),
    GET('/.well-known/jwks.json', 'listPublicKeys', 'Lists the public keys of workload identities.', answer={'keys': [{'*': 'STRING'}]}),
    GET('/.well-known/openid-configuration', 'getOpenidConfiguration', 'Returns the OIDC discovery document, if `oidc_issuer` is set.',
        answer='OpenIDConfiguration'),
    PUT('/v1/system/gc', 'collectGarbage', 'Deletes finished jobs, evaluations and allocations, and nodes that are down.'),
    PUT('/v1/system/reconcile/summaries', 'reconcileSummaries', 'Computes the summaries of all jobs again.'),
    GET('/v1/operator/snapshot', 'saveSnapshot', 'Returns a snapshot of the state of the servers.', answer='', media='application/x-gzip'),
    PUT('/v1/operator/snapshot', 'restoreSnapshot', 'Replaces the state of the servers with a snapshot.', data='@cluster.snap', body='BINARY'),
    GET('/v1/operator/upgrade-check/vault-workload-identity', 'checkVaultIdentities', 'Lists the jobs that use Vault without a workload identity.',
        answer='nm_upgrade_check_vault_workload_identity_response'),
    GET('/v1/operator/license', 'getLicense', 'Lists the features, all of which are always available.', answer='LicenseReply'),
    PUT('/v1/operator/license', 'setLicense', 'Ignores a license, so that scripts for Nomad keep working.', answer='LicenseReply'),
    POST('/v1/operator/utilization', 'getUtilization', 'Returns the capacity of the nodes, as JSON in base64.', answer={'Bundle': 'BYTES'}),
    PUT('/v1/cluster/join/client', 'admitClient', 'Signs the certificate of a new client.', query='node_pool', rights='{}, or `join` for the node pool',
        **MACHINE),
    PUT('/v1/cluster/join/server', 'admitServer', 'Signs the certificate of a new server, and returns the keys that servers share.', **MACHINE),
]
SECTIONS['Agent'] = [
    GET('/v1/agent/self', 'getAgent', 'Returns the configuration and statistics of the agent.', answer='AgentSelf'),
    GET('/v1/agent/openapi', 'getOpenapi', 'Returns the OpenAPI description of this API.', media='application/vnd.oai.openapi+json'),
    GET('/v1/agent/members', 'listMembers', 'Lists the servers of all regions.'),
    GET('/v1/agent/health', 'getAgentHealth', 'Returns the health of the agent. The types are `client` and `server`. An unhealthy agent answers with 500.',
        query='type', answer='AgentHealth'),
    GET('/v1/agent/plugins', 'listAgentPlugins', 'Lists the plugins of an agent.', query='node_id server_id', answer=['nm_plugin_status']),
    GET('/v1/agent/servers', 'listAgentServers', 'Lists the servers that a client knows.', answer=['STRING']),
    PUT('/v1/agent/servers', 'setAgentServers', 'Replaces the servers that a client knows.', 'address=10.0.0.11:4647', query='address!', answer=''),
    GET('/v1/agent/schedulers', 'listSchedulers', 'Lists the scheduler workers, for tools that expect them.', answer='AgentSchedulers'),
    GET('/v1/agent/schedulers/config', 'getSchedulerWorkers', 'Returns the settings of the scheduler workers.', answer='SchedulerSettings'),
    PUT('/v1/agent/schedulers/config', 'setSchedulerWorkers', 'Changes the scheduler workers that the API shows.', body='SchedulerSettings',
        answer='SchedulerSettings', data={'num_schedulers': 1, 'enabled_schedulers': ['_core', 'batch', 'service', 'sysbatch', 'system']}),
    PUT('/v1/agent/reload', 'reloadAgent', 'Reads the configuration files again.', answer=''),
    PUT('/v1/agent/join', 'joinServers', 'Joins other servers.', 'address=10.0.0.12', query='address!',
        answer={'num_joined': 'INT', **members('STRING', 'error warning')}, rights='{}, but a request without {AGENT_WRITE} is deprecated'),
    PUT('/v1/agent/force-leave', 'forceLeave', 'Marks a failed server as one that has left.', 'node=rack2-7', query='node! prune', answer=''),
    GET('/v1/agent/keyring/{Op}', 'listGossipKeys', 'Lists the gossip keys. The operation is `list`.', 'Op=list', answer='GossipKeys'),
    PUT('/v1/agent/keyring/{Op}', 'changeGossipKeys', 'Changes the gossip keys. The operations are `install`, `use` and `remove`.', 'Op=install',
        {'Key': '$GOSSIP_KEY'}, body={'Key': 'STRING'}, answer='GossipKeys'),
    GET('/v1/agent/host', 'getHost', 'Describes the machine of an agent.', query='node_id server_id', answer=('nm_host_data', 'nm_host_data_response')),
    GET('/v1/agent/pprof/cmdline', 'getCommandLine', 'Returns the command line of an agent.', query='node_id server_id', media='text/plain'),
    GET('/v1/agent/pprof/{Profile}', 'getProfile', 'Reports that the profiles of the Go runtime do not exist.', 'Profile=heap',
        query='node_id server_id', status=501, media='text/plain'),
    GET('/debug/pprof/cmdline', 'getDebugCommandLine', 'Returns the command line of the agent.', media='text/plain',
        others=[(404, 'The setting `enable_debug` is false.', {})]),
    GET('/v1/agent/monitor', 'streamAgentLog', f'Streams new log lines of an agent. {FRAMES}', 'log_level=debug&plain=true',
        query='log_level log_json plain node_id server_id', media=f'text/plain {JSON}'),
    GET('/v1/agent/monitor/export', 'exportAgentLog', f'Streams the stored log of an agent. {FRAMES}', 'on_disk=true&plain=true',
        query='on_disk service_name logs_since plain node_id server_id', media=f'text/plain {JSON}'),
    GET('/v1/metrics', 'getMetrics', 'Returns the metrics of the agent.', query='format', answer='Metrics', media='text/plain',
        rights='{} if `telemetry.require_token` is set'),
    GET('/', 'redirectToPage', 'Redirects to the web page.', status=307, media='text/html'),
    GET('/ui/{Rest}', 'getPage', 'Returns the web page or one of its files.', 'Rest=jobs', media='text/html */*',
        others=[(304, 'The file has not changed.', {})]),
]
SECTIONS['Access control'] = [
    PUT('/v1/acl/bootstrap', 'bootstrapAcl', 'Creates the first management token, once.', data={}, answer='nm_acl_token'),
    GET('/v1/acl/allows', 'checkRights', 'Returns whether the caller has certain rights. For variables, `prefix` is the path.', 'need=SCALE_JOB',
        query='need! namespace alloc_id task prefix', answer={'*': 'BOOL'}),
    GET('/v1/acl/policies', 'listAclPolicies', 'Lists the policies.', rights=OWN + 'policy'),
    GET('/v1/acl/policy/self', 'listOwnAclPolicies', 'Lists the policies of the caller.', answer=(['nm_acl_policy_list_stub'], None),
        rights='a token or a workload identity'),
    GET('/v1/acl/policy/{ID}', 'getAclPolicy', 'Returns a policy.', 'ID=viewer', rights=OWN + 'policy'),
    PUT('/v1/acl/policy/{ID}', 'setAclPolicy', 'Creates or updates a policy.', 'ID=viewer', {'Name': 'viewer', 'Rules': 'namespace "sales" { policy = "read" }'}),
    DELETE('/v1/acl/policy/{ID}', 'deleteAclPolicy', 'Deletes a policy.', 'ID=viewer'),
    GET('/v1/acl/tokens', 'listTokens', 'Lists the tokens without their secrets.'),
    PUT('/v1/acl/token', 'createToken', 'Creates a token.', data=TOKEN, answer='nm_acl_token'),
    GET('/v1/acl/token/self', 'getOwnToken', 'Returns the token of the caller.', answer='nm_acl_token'),
    PUT('/v1/acl/token/onetime', 'createOneTimeToken', 'Creates a secret that can be exchanged once for the token of the caller.', rights='a token'),
    PUT('/v1/acl/token/onetime/exchange', 'exchangeOneTimeToken', 'Exchanges a one-time secret for its token.', data={'OneTimeSecretID': '$ONE_TIME_SECRET'}),
    GET('/v1/acl/token/{ID}', 'getToken', 'Returns a token.', 'ID=$ACCESSOR_ID', rights=OWN + 'accessor ID'),
    PUT('/v1/acl/token/{ID}', 'updateToken', 'Updates a token.', 'ID=$ACCESSOR_ID', TOKEN | {'AccessorID': '$ACCESSOR_ID'}, answer='nm_acl_token'),
    DELETE('/v1/acl/token/{ID}', 'deleteToken', 'Deletes a token.', 'ID=$ACCESSOR_ID'),
    GET('/v1/acl/roles', 'listRoles', 'Lists the roles.', rights=OWN + 'role'),
    PUT('/v1/acl/role', 'createRole', 'Creates a role.', data=ROLE, answer='nm_acl_role'),
    GET('/v1/acl/role/name/{ID}', 'getRoleByName', 'Returns the role with this name.', 'ID=support', rights=OWN + 'role'),
    GET('/v1/acl/role/{ID}', 'getRole', 'Returns a role.', 'ID=$ROLE_ID', rights=OWN + 'role'),
    PUT('/v1/acl/role/{ID}', 'updateRole', 'Updates a role.', 'ID=$ROLE_ID', ROLE | {'ID': '$ROLE_ID'}, answer='nm_acl_role'),
    DELETE('/v1/acl/role/{ID}', 'deleteRole', 'Deletes a role.', 'ID=$ROLE_ID'),
    GET('/v1/acl/auth-methods', 'listAuthMethods', 'Lists the login methods.'),
    PUT('/v1/acl/auth-method', 'createAuthMethod', 'Creates a login method.', data=AUTH_METHOD, answer='nm_acl_auth_method'),
    GET('/v1/acl/auth-method/{ID}', 'getAuthMethod', 'Returns a login method.', 'ID=company'),
    PUT('/v1/acl/auth-method/{ID}', 'updateAuthMethod', 'Updates a login method.', 'ID=company', AUTH_METHOD, answer='nm_acl_auth_method'),
    DELETE('/v1/acl/auth-method/{ID}', 'deleteAuthMethod', 'Deletes a login method.', 'ID=company'),
    GET('/v1/acl/binding-rules', 'listBindingRules', 'Lists the rules that grant rights at a login.'),
    PUT('/v1/acl/binding-rule', 'createBindingRule', 'Creates a binding rule.', data=RULE, answer='nm_acl_binding_rule'),
    GET('/v1/acl/binding-rule/{ID}', 'getBindingRule', 'Returns a binding rule.', 'ID=$RULE_ID'),
    PUT('/v1/acl/binding-rule/{ID}', 'updateBindingRule', 'Updates a binding rule.', 'ID=$RULE_ID', RULE | {'ID': '$RULE_ID'}, answer='nm_acl_binding_rule'),
    DELETE('/v1/acl/binding-rule/{ID}', 'deleteBindingRule', 'Deletes a binding rule.', 'ID=$RULE_ID'),
    PUT('/v1/acl/login', 'login', 'Exchanges a JWT for a token.', data={'AuthMethodName': 'company', 'LoginToken': '$JWT'}),
    PUT('/v1/acl/oidc/auth-url', 'startOidcLogin', 'Returns the URL at which a user logs in.', data=OIDC),
    PUT('/v1/acl/oidc/complete-auth', 'completeOidcLogin', 'Exchanges the code of an OIDC provider for a token.', data=OIDC | {'State': '$STATE', 'Code': '$CODE'}),
    PUT('/v1/acl/identity/client-introduction-token', 'createIntroductionToken', 'Creates a token with which a new client registers.',
        data={'NodeName': 'rack2-7', 'NodePool': 'default'}),
]
