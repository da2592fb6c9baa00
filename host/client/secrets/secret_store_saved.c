/* SPDX-License-Identifier: Apache-2.0 */
/* Saves secrets of a task that the next run of the agent needs: its Vault token, the
 * values of its secret blocks, and values with a lease. Another request can fail, or
 * return another password than the running program has.
 *
 * The file is in the task's folder private/, which is in memory, so that no secret is
 * written to a disk. Root in a task can change this folder, so the file begins with a
 * signature. It stays plain JSON, because earlier versions read it after a downgrade. If
 * the file exists and cannot be used, the task gets an event with the reason, and the
 * secrets are requested again. */
#include <fcntl.h>

#include "base/crypto/entropy.h"
#include "base/crypto/secret.h"
#include "client/secrets/secret_store.h"
#include "client/state/alloc_files.h"
#include "client/state/alloc_memory.h"
#include "client/state/redact.h"
#include "client/task/task.h"

#define FILE_BYTES_MAX (4 << 20)
#define SIGNATURE_KEY "Signature"
#define SIGNATURE_BYTES 32
#define HEADER_START "{\"" SIGNATURE_KEY "\":\""
#define HEADER_BYTES (sizeof HEADER_START - 1 + 2 * SIGNATURE_BYTES)
#define BLOCKS_KEY "secret blocks"
#define BLOCKS_BYTES_MAX (128 << 10) /* Tokens and leases need the rest of private/. */
#define NONCE_BYTES 12

struct store_memory {
    struct nm_arena *arena;
    struct nm_value *all; /* key -> value                                            */
    bool writing, pending, was_full;
    char *loss; /* why the file cannot be used, until an event has reported it */
};

struct store_loading {
    struct alloc_runner *alloc;
    size_t index; /* of the current task */
    void (*done)(struct alloc_runner *alloc);
};

static void store_memory_derive_key(const struct task_runner *task, const char *use,
                                    uint8_t ret[SIGNATURE_BYTES])
{
    const char *secret = task->alloc->client->node.secret;
    _cleanup_free_ char *purpose =
        nm_asprintf("%s of %s/%s", use, task->alloc->id, task->task->name);

    nm_hmac_sha256(secret, strlen(secret), purpose, strlen(purpose), ret);
}

/* Computes the header, which signs the rest of the file with a key of this task. */
static void store_memory_sign(const struct task_runner *task, const struct nm_buf *file,
                              char ret[HEADER_BYTES + 1])
{
    uint8_t key[SIGNATURE_BYTES], signature[SIGNATURE_BYTES];

    store_memory_derive_key(task, "saved secrets", key);
    nm_hmac_sha256(key, sizeof key, file->p + HEADER_BYTES, file->n - HEADER_BYTES,
                   signature);
    nm_wipe(key, sizeof key);
    nm_hex(signature, sizeof signature, stpcpy(ret, HEADER_START));
}

static bool store_memory_is_trusted(const struct task_runner *task,
                                    const struct nm_buf *file)
{
    char header[HEADER_BYTES + 1];

    if (task->has_unsigned_secrets)
        return true;
    if (file->n < HEADER_BYTES)
        return false;
    store_memory_sign(task, file, header);
    return nm_equal_secret(header, file->p, HEADER_BYTES);
}

static struct store_memory *store_memory_new(void)
{
    struct store_memory *memory = nm_alloc(sizeof *memory);

    memory->arena = nm_arena_new();
    memory->all = nm_value_map(memory->arena);
    return memory;
}

static int store_memory_parse(struct task_runner *task, const struct alloc_file *file,
                              struct nm_error *reterr)
{
    struct store_memory *memory = task->store_memory;
    const struct nm_buf *text = &file->content;
    struct nm_value *all;

    /* The launcher's user owns both this file and the allocation's folder. A task without
     * its own root folder could have replaced the file. */
    if (file->is_open && (!S_ISREG(file->status.st_mode) || file->code == -EFBIG ||
                          file->status.st_uid != file->folder_owner))
        return nm_fail(reterr, -EPERM, "the agent has not written %s/private/stores",
                       task->task->name);
    if (file->code < 0)
        return nm_fail(reterr, file->code, "%s", file->error.what);
    if (!text->n)
        return 0;
    /* The parser's message could contain a part of a secret. */
    if (!store_memory_is_trusted(task, text) ||
        nm_value_from_json(memory->arena, (char *)text->p, text->n, &all, NM_UNREAD) <
            0 ||
        all->type != NM_MAP)
        return nm_fail(reterr, -EINVAL, "the file private/stores is damaged");
    memory->all = all;
    return 0;
}

static void loading_on_read(struct alloc_file *file, void *arg);

static void loading_read_next(struct store_loading *loading)
{
    _cleanup_free_ char *path = nm_asprintf(
        "%s/private/stores", loading->alloc->tasks[loading->index]->task->name);

    (void)alloc_read_start(loading->alloc, path, O_RDONLY | O_NOFOLLOW, FILE_BYTES_MAX,
                           loading_on_read, loading);
}

static void loading_on_read(struct alloc_file *file, void *arg)
{
    struct store_loading *loading = arg;
    struct alloc_runner *alloc = loading->alloc;
    struct task_runner *task = alloc->tasks[loading->index++];
    struct nm_error error = { 0 };

    if (file->code != -ENOENT) {
        store_memory_free(task); /* It is empty. */
        task->store_memory = store_memory_new();
        if (store_memory_parse(task, file, &error) < 0)
            task->store_memory->loss = nm_strdup(error.what);
    }
    if (loading->index < alloc->tasks_n && !alloc->detached) {
        loading_read_next(loading);
        return;
    }
    alloc->is_loading_secrets = false;
    loading->done(alloc);
    free(loading);
}

void store_memory_load(struct alloc_runner *alloc,
                       void (*done)(struct alloc_runner *alloc))
{
    struct store_loading *loading;

    if (!alloc->tasks_n) {
        done(alloc);
        return;
    }
    loading = nm_alloc(sizeof *loading);
    *loading = (struct store_loading){ .alloc = alloc, .done = done };
    alloc->is_loading_secrets = true;
    loading_read_next(loading);
}

static struct store_memory *store_memory_get(struct task_runner *task)
{
    _cleanup_free_ char *loss = NULL, *text = NULL;

    if (!task->store_memory)
        task->store_memory = store_memory_new();
    loss = nm_take(&task->store_memory->loss);
    if (loss) {
        text = nm_asprintf("The client requests new tokens and leases, because it cannot "
                           "read the saved ones: %s",
                           loss);
        task_runner_message(task, "Secrets Not Restored", text);
    }
    return task->store_memory;
}

const struct nm_value *store_memory_find(struct task_runner *task, const char *key)
{
    const struct nm_value *value = nm_value_get(store_memory_get(task)->all, key);

    return value && value->type == NM_MAP ? value : NULL;
}

nomad_strings store_memory_list(struct task_runner *task, struct nm_arena *arena)
{
    const struct store_memory *memory = store_memory_get(task);
    nomad_strings keys = { 0 };

    for (size_t i = 0; i < memory->all->n; i++)
        nm_strings_push(arena, &keys, nm_arena_str(arena, memory->all->k[i]));
    return keys;
}

static void store_memory_write(struct task_runner *task);

static void store_memory_on_written(struct task_runner *task,
                                    const struct nm_error *error)
{
    struct store_memory *memory = task->store_memory;

    if (error)
        log_warn(CLIENT_LOG, "the secrets of a task were not saved", "alloc_id",
                 task->alloc->id, "reason", error->what, NULL);
    if (!memory)
        return;
    memory->writing = false;
    if (memory->pending)
        store_memory_write(task);
}

static void store_memory_write(struct task_runner *task)
{
    struct store_memory *memory = task->store_memory;
    _cleanup_free_ char *rel =
        nm_asprintf("%s/%s/private/stores", task->alloc->id, task->task->name);
    struct nm_buf buffer = { 0 };
    char header[HEADER_BYTES + 1] = { [HEADER_BYTES] = '"' };

    memory->pending = memory->writing;
    if (memory->writing)
        return;
    memory->writing = true;
    nm_buf_put(&buffer, header, sizeof header);
    nm_value_to_json(memory->all, &buffer);
    /* The header has already opened the object, so replace the second brace. */
    buffer.p[sizeof header] = memory->all->n ? ',' : ' ';
    store_memory_sign(task, &buffer, header);
    memcpy(buffer.p, header, HEADER_BYTES);
    hook_write(task, rel, buffer.p, buffer.n, 0600, "0:0", store_memory_on_written);
    nm_wipe(buffer.p, buffer.n);
    nm_buf_done(&buffer);
}

void store_memory_set(struct task_runner *task, const char *key,
                      const struct nm_value *value)
{
    struct store_memory *memory = store_memory_get(task);
    struct nm_arena *arena;
    struct nm_value *all;

    /* Only the end of a task comes this early. Its write would replace unread values. */
    if (task->alloc->is_loading_secrets)
        return;
    arena = nm_arena_new(); /* a new arena, so that the replaced values are freed */
    all = nm_value_map(arena);
    for (size_t i = 0; i < memory->all->n; i++)
        if (!nm_streq(memory->all->k[i], key) &&
            !nm_streq(memory->all->k[i], SIGNATURE_KEY))
            nm_value_put(arena, all, memory->all->k[i],
                         nm_value_copy(arena, memory->all->v[i]));
    if (value)
        nm_value_put(arena, all, key, nm_value_copy(arena, value));
    /* Values outlast their watches, so the budget of templates does not limit them. */
    if (value && nm_arena_size(arena) > FILE_BYTES_MAX) {
        nm_arena_free(arena);
        if (!memory->was_full)
            log_warn(CLIENT_LOG, "a task has too many secrets to save them all",
                     "alloc_id", task->alloc->id, NULL);
        memory->was_full = true;
        if (store_memory_find(task, key))
            store_memory_set(task, key, NULL);
        return;
    }
    nm_arena_free(memory->arena);
    memory->arena = arena;
    memory->all = all;
    store_memory_write(task);
}

/* The values of secret blocks are encrypted, because some are not meant for the program,
 * such as the password of a registry. */
static int store_memory_crypt(const struct task_runner *task, bool encrypt,
                              const uint8_t nonce[NONCE_BYTES], const void *data,
                              size_t size, struct nm_buf *out)
{
    uint8_t key[SIGNATURE_BYTES];
    int code;

    store_memory_derive_key(task, BLOCKS_KEY, key);
    code = nm_aes_gcm(encrypt, key, sizeof key, nonce, "", 0, data, size, out);
    nm_wipe(key, sizeof key);
    return code;
}

void store_memory_save_blocks(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf plain = { 0 }, sealed = { 0 }, text = { 0 };
    struct nm_value *saved = NULL;
    const nomad_map *secrets = &task->secrets;
    uint8_t nonce[NONCE_BYTES];

    for (uint32_t i = 0; i < secrets->n && plain.n <= BLOCKS_BYTES_MAX; i++) {
        nm_buf_put(&plain, secrets->k[i], strlen(secrets->k[i]) + 1);
        nm_buf_put(&plain, secrets->v[i], strlen(secrets->v[i]) + 1);
    }
    nm_entropy(nonce, sizeof nonce);
    nm_buf_put(&sealed, nonce, sizeof nonce);
    if (plain.n <= BLOCKS_BYTES_MAX &&
        store_memory_crypt(task, true, nonce, nm_buf_cstr(&plain), plain.n, &sealed) ==
            0) {
        nm_base64(&text, sealed.p, sealed.n, false);
        saved = nm_value_map(arena);
        nm_value_put(arena, saved, "Values", nm_value_str(arena, nm_buf_cstr(&text)));
    }
    nm_wipe(plain.p, plain.n);
    store_memory_set(task, BLOCKS_KEY, saved);
}

void store_memory_restore_blocks(struct task_runner *task)
{
    _cleanup_(nm_buf_done) struct nm_buf plain = { 0 }, sealed = { 0 };
    const struct nm_value *saved = store_memory_find(task, BLOCKS_KEY);
    const char *text = saved ? nm_value_get_str(saved, "Values", "") : "";
    nomad_map secrets = { 0 };
    struct nm_arena *arena;

    if (nm_unbase64(&sealed, text, strlen(text), false) < 0 || sealed.n < NONCE_BYTES ||
        store_memory_crypt(task, false, sealed.p, sealed.p + NONCE_BYTES,
                           sealed.n - NONCE_BYTES, &plain) < 0)
        return;
    nm_guard_memory();
    arena = nm_arena_new();
    for (size_t offset = 0; offset < plain.n;) {
        const char *name = (char *)plain.p + offset, *value = name + strlen(name) + 1;

        nm_map_add(arena, &secrets, name, value);
        offset += strlen(name) + strlen(value) + 2;
    }
    nm_wipe(plain.p, plain.n);
    nm_map_normalize(&secrets, NOMAD_MAP);
    alloc_memory_record(task->alloc, arena);
    task_set_secrets(task, arena, &secrets);
}

bool store_memory_needs_cleanup(const struct task_runner *task)
{
    return !task->alloc->detached && (task->hooks_done & 1u << HOOK_task_dir);
}

void store_memory_free(struct task_runner *task)
{
    if (task->store_memory) {
        nm_arena_free(task->store_memory->arena);
        free(task->store_memory->loss);
    }
    free(task->store_memory);
    task->store_memory = NULL;
}
