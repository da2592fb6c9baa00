/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the objects that describe the differences between two jobs (Job.Plan,
 * versions).
 *
 *   OBJECT(object, "Go name", flags)
 *   F(object, kind, member, "API name", "HCL name" or NULL, flags, description)
 *   S(object, kind, member, "API name", "HCL name" or NULL, schema, flags, description)
 *   E(object, member, embedded object)
 *
 * model/kinds.h describes kinds and flags. */
OBJECT(nm_field_diff, "FieldDiff", 0)
F(nm_field_diff, STRING, type, "Type", NULL, 0, "")
F(nm_field_diff, STRING, name, "Name", NULL, 0, "")
F(nm_field_diff, STRING, old, "Old", NULL, 0, "")
F(nm_field_diff, STRING, new, "New", NULL, 0, "")
F(nm_field_diff, STRINGS, annotations, "Annotations", NULL, 0, "")
END(nm_field_diff)

OBJECT(nm_object_diff, "ObjectDiff", 0)
F(nm_object_diff, STRING, type, "Type", NULL, 0, "")
F(nm_object_diff, STRING, name, "Name", NULL, 0, "")
S(nm_object_diff, LIST, fields, "Fields", NULL, nm_field_diff, 0, "")
S(nm_object_diff, LIST, objects, "Objects", NULL, nm_object_diff, 0, "")
END(nm_object_diff)

OBJECT(nm_task_diff, "TaskDiff", 0)
F(nm_task_diff, STRING, type, "Type", NULL, 0, "")
F(nm_task_diff, STRING, name, "Name", NULL, 0, "")
S(nm_task_diff, LIST, fields, "Fields", NULL, nm_field_diff, 0, "")
S(nm_task_diff, LIST, objects, "Objects", NULL, nm_object_diff, 0, "")
F(nm_task_diff, STRINGS, annotations, "Annotations", NULL, 0, "")
END(nm_task_diff)

OBJECT(nm_task_group_diff, "TaskGroupDiff", 0)
F(nm_task_group_diff, STRING, type, "Type", NULL, 0, "")
F(nm_task_group_diff, STRING, name, "Name", NULL, 0, "")
S(nm_task_group_diff, LIST, fields, "Fields", NULL, nm_field_diff, 0, "")
S(nm_task_group_diff, LIST, objects, "Objects", NULL, nm_object_diff, 0, "")
S(nm_task_group_diff, LIST, tasks, "Tasks", NULL, nm_task_diff, 0, "")
F(nm_task_group_diff, INTMAP, updates, "Updates", NULL, 0, "")
END(nm_task_group_diff)

OBJECT(nm_job_diff, "JobDiff", 0)
F(nm_job_diff, STRING, type, "Type", NULL, 0, "")
F(nm_job_diff, STRING, id, "ID", NULL, 0, "")
S(nm_job_diff, LIST, fields, "Fields", NULL, nm_field_diff, 0, "")
S(nm_job_diff, LIST, objects, "Objects", NULL, nm_object_diff, 0, "")
S(nm_job_diff, LIST, task_groups, "TaskGroups", NULL, nm_task_group_diff, 0, "")
END(nm_job_diff)

