/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the API objects for variables and their locks.
 *
 *   OBJECT(object, "Go name", flags)
 *   F(object, kind, member, "API name", "HCL name" or NULL, flags, description)
 *   S(object, kind, member, "API name", "HCL name" or NULL, schema, flags, description)
 *   E(object, member, embedded object)
 *
 * model/kinds.h describes kinds and flags. */
OBJECT(nm_variable_decrypted, "VariableDecrypted", 0)
F(nm_variable_decrypted, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_variable_decrypted, STRING, path, "Path", NULL, 0, "")
S(nm_variable_decrypted, BLOCK, lock, "Lock", NULL, nm_variable_lock, OMIT, "")
F(nm_variable_decrypted, UINT, create_index, "CreateIndex", NULL, 0, "")
F(nm_variable_decrypted, INT, create_time, "CreateTime", NULL, 0, "")
F(nm_variable_decrypted, UINT, modify_index, "ModifyIndex", NULL, 0, "")
F(nm_variable_decrypted, INT, modify_time, "ModifyTime", NULL, 0, "")
F(nm_variable_decrypted, MAP, items, "Items", NULL, OMIT, "")
END(nm_variable_decrypted)

OBJECT(nm_variable_lock, "VariableLock", SPELT_FIRST)
F(nm_variable_lock, STRING, id, "ID", NULL, 0, "")
F(nm_variable_lock, STRING, ttl, "TTL", NULL, SPELT, "")
F(nm_variable_lock, STRING, lock_delay, "LockDelay", NULL, SPELT, "")
END(nm_variable_lock)

OBJECT(nm_variable_metadata, "VariableMetadata", 0)
F(nm_variable_metadata, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_variable_metadata, STRING, path, "Path", NULL, 0, "")
S(nm_variable_metadata, BLOCK, lock, "Lock", NULL, nm_variable_lock, OMIT, "")
F(nm_variable_metadata, UINT, create_index, "CreateIndex", NULL, 0, "")
F(nm_variable_metadata, INT, create_time, "CreateTime", NULL, 0, "")
F(nm_variable_metadata, UINT, modify_index, "ModifyIndex", NULL, 0, "")
F(nm_variable_metadata, INT, modify_time, "ModifyTime", NULL, 0, "")
END(nm_variable_metadata)

/* The value that a variable had when a job was last stable (kept_variables.c). A value is
 * identified by its ModifyTime, which a new encryption key or a lock does not change. */
OBJECT(nm_kept_variable, "KeptVariable", 0)
F(nm_kept_variable, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_kept_variable, STRING, path, "Path", NULL, 0, "")
F(nm_kept_variable, STRING, job_id, "JobID", NULL, 0, "")
F(nm_kept_variable, BYTES, data, "Data", NULL, 0, "encrypted, as in the variable")
F(nm_kept_variable, STRING, key_id, "KeyID", NULL, 0, "")
F(nm_kept_variable, INT, modify_time, "ModifyTime", NULL, 0, "of the kept value")
F(nm_kept_variable, INT, rejected_time, "RejectedTime", NULL, 0, "ModifyTime of the value whose rollout was reverted; 0: none")
F(nm_kept_variable, UINT, rejected_index, "RejectedIndex", NULL, 0, "index of that revert")
END(nm_kept_variable)
