/* SPDX-License-Identifier: Apache-2.0 */
/* logs-fluentd: sends log lines of tasks to Fluentd, Fluent Bit and other servers with
 * the Forward protocol, version 1.
 *
 *   connect -> HELO, PING, PONG if there is a shared key -> batch -> ack -> batch ...
 *
 * A batch is one message [tag, [[time, record], ...], {chunk, size}]. The server responds
 * with {ack: chunk} after it has received the batch. Batches of different tasks share one
 * connection. */
#include <errno.h>
#include <msgpack.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/net/channel.h"
#include "common/text/log_words.h"
#include "common/text/text.h"
#include "common/text/ignored.h"

#define TIMEOUT_S 25 /* timeout of each step in seconds; the host's is 60 */
#define ANSWER_MAX 65536
#define DIGEST (2 * 64 + 1)
/* A server that cannot create the file for a tag stops writing the lines of all tags. */
#define TAG_JOB_BYTES 128
#define TAG_TASK_BYTES 64
#define HOST_PREFIX "nomad." /* A server on this node must have another name. */

struct fluentd_settings {
    const char *address, *tag, *shared_key, *username, *password;
    nomad_strings meta;
    struct channel_tls tls;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct fluentd_settings, address, .dflt = "\"tcp://127.0.0.1:24224\"",
                .doc = "Address of the server: tls://HOST:PORT, tcp://HOST:PORT or "
                       "unix:///PATH."),
    NOMAD_FIELD(
        struct fluentd_settings, tag, .dflt = "\"nomad\"",
        .doc = "First part of the tag. The plugin appends the names of the job and the "
               "task, for example \"nomad.web.nginx\"."),
    NOMAD_FIELD(struct fluentd_settings, meta,
                .doc = "Keys of the task's metadata to send with each line."),
    NOMAD_FIELD(struct fluentd_settings, shared_key, .flags = NOMAD_SECRET,
                .doc = "Shared key of a server with a <security> section."),
    NOMAD_FIELD(struct fluentd_settings, username,
                .doc = "User name, if the server requires one."),
    NOMAD_FIELD(struct fluentd_settings, password, .flags = NOMAD_SECRET,
                .doc = "Password of the user."),
    CHANNEL_TLS_FIELDS(struct fluentd_settings, tls),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct fluentd_settings, settings_rows);

struct fluentd_sink {
    pthread_mutex_t lock;
    struct net_channel to;
    msgpack_unpacker in; /* received bytes of the connection */
};

static int fluentd_init(struct nomad_instance *in)
{
    const struct fluentd_settings *settings = in->config;
    struct fluentd_sink *sink = in->state;
    int r = channel_check(in, settings->address, &settings->tls);

    sink->to.fd = -1;
    setting_warn_if(in, *settings->username && !*settings->shared_key, "username",
                    "without shared_key");
    setting_warn_if(in, *settings->password && !*settings->shared_key, "password",
                    "without shared_key");
    if (r == 0 && !strncmp(settings->address, "udp:", 4))
        r = nomad_fail(in, -EINVAL, "address: the Fluentd plugin does not support UDP");
    /* The server chooses the salt of the password, whose digest could then be a PONG. */
    if (r == 0 && !strncmp(settings->address, "tcp:", 4) && *settings->shared_key &&
        strstr(settings->password, settings->shared_key))
        r = nomad_fail(in, -EINVAL,
                       "password: it contains shared_key, so a false server could pass "
                       "the login; change one of them, or use tls://");
    if (r == 0 && (pthread_mutex_init(&sink->lock, NULL) ||
                   !msgpack_unpacker_init(&sink->in, ANSWER_MAX)))
        r = -ENOMEM;
    return r;
}

static void sink_disconnect(struct fluentd_sink *sink)
{
    channel_close(&sink->to);
    msgpack_unpacker_destroy(&sink->in);
    if (!msgpack_unpacker_init(&sink->in, ANSWER_MAX))
        abort();
}

static void fluentd_fini(struct nomad_instance *in)
{
    struct fluentd_sink *sink = in->state;

    channel_close(&sink->to);
    msgpack_unpacker_destroy(&sink->in);
    pthread_mutex_destroy(&sink->lock);
}

/* ---- messages of the protocol ------------------------------------------------------ */
static void msgpack_put_text(msgpack_packer *p, const char *text, size_t length)
{
    msgpack_pack_str(p, length);
    msgpack_pack_str_body(p, text, length);
}

static void put_word(msgpack_packer *p, const char *text)
{
    msgpack_put_text(p, text, strlen(text));
}

/* Reads the next message of the server, which the caller frees with
 * msgpack_unpacked_destroy(). */
static int sink_read_message(struct nomad_instance *in, struct fluentd_sink *sink,
                             msgpack_unpacked *ret)
{
    size_t heard = 0;
    ssize_t n;

    for (;;) {
        msgpack_unpack_return r = msgpack_unpacker_next(&sink->in, ret);

        if (r == MSGPACK_UNPACK_SUCCESS)
            return 0;
        if (r != MSGPACK_UNPACK_CONTINUE || heard > ANSWER_MAX)
            return nomad_fail(in, -EAGAIN, "the server is not Fluentd");
        if (!msgpack_unpacker_reserve_buffer(&sink->in, 4096))
            return nomad_fail(in, -EAGAIN, "no memory");
        n = channel_receive(&sink->to, msgpack_unpacker_buffer(&sink->in), 4096);
        if (n <= 0)
            return nomad_fail(in, -EAGAIN, "Fluentd %s",
                              n == 0 ? "has closed the connection; check shared_key"
                                     : "did not confirm the lines");
        msgpack_unpacker_buffer_consumed(&sink->in, (size_t)n);
        heard += (size_t)n;
    }
}

/* Returns the bytes of a text or binary value, or false for other types. */
static bool msgpack_get_bytes(const msgpack_object *o, const char **ret, size_t *ret_n)
{
    if (o->type == MSGPACK_OBJECT_STR) {
        *ret = o->via.str.ptr;
        *ret_n = o->via.str.size;
    } else if (o->type == MSGPACK_OBJECT_BIN) {
        *ret = o->via.bin.ptr;
        *ret_n = o->via.bin.size;
    }
    return o->type == MSGPACK_OBJECT_STR || o->type == MSGPACK_OBJECT_BIN;
}

static const msgpack_object *msgpack_get_member(const msgpack_object *o, const char *name)
{
    const char *text;
    size_t n;

    for (uint32_t i = 0; o->type == MSGPACK_OBJECT_MAP && i < o->via.map.size; i++)
        if (msgpack_get_bytes(&o->via.map.ptr[i].key, &text, &n) && n == strlen(name) &&
            !memcmp(text, name, n))
            return &o->via.map.ptr[i].val;
    return NULL;
}

/* Returns true for a list [name, ...] with at least n items. */
static bool message_has_type(const msgpack_object *o, const char *name, uint32_t n)
{
    const char *text;
    size_t k;

    return o->type == MSGPACK_OBJECT_ARRAY && o->via.array.size >= n &&
           msgpack_get_bytes(&o->via.array.ptr[0], &text, &k) && k == strlen(name) &&
           !memcmp(text, name, k);
}

/* ---- log-in ------------------------------------------------------------------------ */
struct fluentd_part {
    const void *p;
    size_t n;
};

/* Computes SHA-512 of the parts as hexadecimal text. */
static void parts_digest(const struct fluentd_part *v, size_t n, char to[DIGEST])
{
    EVP_MD_CTX *c = EVP_MD_CTX_new();
    unsigned char sum[64];

    EVP_DigestInit_ex(c, EVP_sha512(), NULL);
    for (size_t i = 0; i < n; i++)
        EVP_DigestUpdate(c, v[i].p, v[i].n);
    EVP_DigestFinal_ex(c, sum, NULL);
    EVP_MD_CTX_free(c);
    for (int i = 0; i < 64; i++)
        snprintf(to + 2 * i, 3, "%02x", sum[i]);
}

static struct fluentd_part text_part(const char *text)
{
    return (struct fluentd_part){ text, strlen(text) };
}

struct fluentd_greeting {
    char salt[33], host[256], nonce[256];
    size_t nonce_n;
};

static int sink_send_ping(struct nomad_instance *in, struct fluentd_sink *sink,
                          const struct fluentd_greeting *greeting,
                          const msgpack_object *auth)
{
    const struct fluentd_settings *settings = in->config;
    const char *salt = "";
    char key[DIGEST], password[DIGEST] = "";
    size_t n = 0;
    msgpack_sbuffer out;
    msgpack_packer p;
    int r;

    parts_digest((struct fluentd_part[]){ text_part(greeting->salt),
                                          text_part(greeting->host),
                                          { greeting->nonce, greeting->nonce_n },
                                          text_part(settings->shared_key) },
                 4, key);
    if (auth && msgpack_get_bytes(auth, &salt, &n) && n)
        parts_digest((struct fluentd_part[]){ { salt, n },
                                              text_part(settings->username),
                                              text_part(settings->password) },
                     3, password);
    msgpack_sbuffer_init(&out);
    msgpack_packer_init(&p, &out, msgpack_sbuffer_write);
    msgpack_pack_array(&p, 6);
    put_word(&p, "PING");
    put_word(&p, greeting->host);
    put_word(&p, greeting->salt);
    put_word(&p, key);
    put_word(&p, n ? settings->username : "");
    put_word(&p, password);
    r = channel_send(&sink->to, out.data, out.size);
    msgpack_sbuffer_destroy(&out);
    return r < 0 ? nomad_fail(in, -EAGAIN, "Fluentd: %s", strerror(-r)) : 0;
}

/* Checks that the server knows the shared key, too. */
static int sink_check_pong(struct nomad_instance *in,
                           const struct fluentd_greeting *greeting,
                           const msgpack_object *o)
{
    const struct fluentd_settings *settings = in->config;
    const msgpack_object *v = o->via.array.ptr;
    const char *reason = "", *host = "", *theirs = "";
    size_t why_n = 0, host_n = 0, n = 0;
    char key[DIGEST];

    if (!message_has_type(o, "PONG", 5) || v[1].type != MSGPACK_OBJECT_BOOLEAN)
        return nomad_fail(in, -EAGAIN, "the server is not Fluentd");
    msgpack_get_bytes(&v[2], &reason, &why_n);
    msgpack_get_bytes(&v[3], &host, &host_n);
    msgpack_get_bytes(&v[4], &theirs, &n);
    if (!v[1].via.boolean)
        return nomad_fail(in, -EAGAIN, "Fluentd rejected the login: %.*s",
                          (int)(why_n < 200 ? why_n : 200), reason);
    /* With the same name, the digest is that of the PING, which needs no key to copy. */
    if (host_n == strlen(greeting->host) && !memcmp(host, greeting->host, host_n))
        return nomad_fail(in, -EAGAIN,
                          "the server has not proved that it knows shared_key: check "
                          "address, or give it a self_hostname other than \"%s\"",
                          greeting->host);
    parts_digest((struct fluentd_part[]){ text_part(greeting->salt),
                                          { host, host_n },
                                          { greeting->nonce, greeting->nonce_n },
                                          text_part(settings->shared_key) },
                 4, key);
    if (n != strlen(key) || memcmp(key, theirs, n) != 0)
        return nomad_fail(in, -EAGAIN, "the Fluentd server uses a different shared_key");
    return 0;
}

static int sink_log_in(struct nomad_instance *in, struct fluentd_sink *sink)
{
    struct fluentd_greeting greeting = { .host = HOST_PREFIX };
    const msgpack_object *nonce;
    unsigned char salt[16];
    const char *text = "";
    msgpack_unpacked m;
    int r;

    msgpack_unpacked_init(&m);
    RAND_bytes(salt, sizeof salt);
    for (size_t i = 0; i < sizeof salt; i++)
        snprintf(greeting.salt + 2 * i, 3, "%02x", salt[i]);
    gethostname(greeting.host + strlen(HOST_PREFIX),
                sizeof greeting.host - sizeof HOST_PREFIX);
    r = sink_read_message(in, sink, &m);
    nonce = r == 0 && message_has_type(&m.data, "HELO", 2)
                ? msgpack_get_member(&m.data.via.array.ptr[1], "nonce")
                : NULL;
    if (r == 0 && (!nonce || !msgpack_get_bytes(nonce, &text, &greeting.nonce_n) ||
                   greeting.nonce_n > sizeof greeting.nonce))
        r = nomad_fail(in, -EAGAIN,
                       "Fluentd does not request the shared_key; check that its "
                       "configuration has a <security> section");
    if (r == 0) {
        memcpy(greeting.nonce, text, greeting.nonce_n);
        r = sink_send_ping(in, sink, &greeting,
                           msgpack_get_member(&m.data.via.array.ptr[1], "auth"));
    }
    if (r == 0)
        r = sink_read_message(in, sink, &m);
    if (r == 0)
        r = sink_check_pong(in, &greeting, &m.data);
    msgpack_unpacked_destroy(&m);
    return r;
}

/* ---- lines ------------------------------------------------------------------------- */
static uint32_t record_put_source(msgpack_packer *p,
                                  const struct fluentd_settings *settings,
                                  const struct nomad_log_source *from)
{
    char name[256];
    uint32_t n = 0;

    for (const char *const *f = log_facts; *f; f++, n++) {
        if (p) {
            put_word(p, *f);
            put_word(p, log_fact(from, *f));
        }
    }
    for (uint32_t i = 0; i < settings->meta.n; i++, n++) {
        snprintf(name, sizeof name, "meta.%s", settings->meta.v[i]);
        if (p) {
            put_word(p, name);
            put_word(p, log_fact(from, name));
        }
    }
    return n;
}

/* Writes an EventTime: extension 0 with seconds and nanoseconds in big-endian order. */
static void put_time(msgpack_packer *p, int64_t ns)
{
    uint32_t v[2] = { (uint32_t)(ns / 1000000000), (uint32_t)(ns % 1000000000) };
    unsigned char b[8];

    for (int i = 0; i < 8; i++)
        b[i] = (unsigned char)(v[i / 4] >> (24 - 8 * (i % 4)));
    msgpack_pack_ext(p, sizeof b, 0);
    msgpack_pack_ext_body(p, b, sizeof b);
}

static void batch_encode(msgpack_packer *p, const struct fluentd_settings *settings,
                         const struct nomad_log_batch *batch, const char *chunk)
{
    uint32_t facts = record_put_source(NULL, settings, batch->source);
    const char *job = batch->source->job_id, *task = batch->source->task;
    char tag[1024];

    snprintf(tag, sizeof tag, "%s.%.*s.%.*s", settings->tag,
             (int)log_piece_length(job, strlen(job), TAG_JOB_BYTES), job,
             (int)log_piece_length(task, strlen(task), TAG_TASK_BYTES), task);
    /* Servers use the tag as the name of a file, and write it into lines of text. */
    for (size_t i = strnlen(settings->tag, sizeof tag - 1); tag[i]; i++)
        if (tag[i] == '/' || (unsigned char)tag[i] < ' ')
            tag[i] = '_';
    msgpack_pack_array(p, 3);
    put_word(p, tag);
    msgpack_pack_array(p, batch->n);
    for (uint32_t i = 0; i < batch->n; i++) {
        const struct nomad_log_line *line =
            (const void *)((const char *)batch->v + (size_t)i * batch->v->size);

        msgpack_pack_array(p, 2);
        put_time(p, line->at_ns);
        msgpack_pack_map(p, facts + 2 + line->partial);
        put_word(p, "message");
        msgpack_put_text(p, line->text, line->n);
        put_word(p, "stream");
        put_word(p, log_stream(line));
        if (line->partial) {
            put_word(p, "partial");
            msgpack_pack_true(p);
        }
        record_put_source(p, settings, batch->source);
    }
    msgpack_pack_map(p, 2);
    put_word(p, "chunk");
    put_word(p, chunk);
    put_word(p, "size");
    msgpack_pack_uint32(p, batch->n);
}

static int sink_wait_ack(struct nomad_instance *in, struct fluentd_sink *sink,
                         const char *chunk)
{
    const msgpack_object *ack;
    const char *text = "";
    size_t n = 0;
    msgpack_unpacked m;
    int r;

    msgpack_unpacked_init(&m);
    r = sink_read_message(in, sink, &m);
    ack = r == 0 ? msgpack_get_member(&m.data, "ack") : NULL;
    if (r == 0 && (!ack || !msgpack_get_bytes(ack, &text, &n) || n != strlen(chunk) ||
                   memcmp(text, chunk, n) != 0))
        r = nomad_fail(in, -EAGAIN,
                       "Fluentd confirmed another chunk than the one that "
                       "was sent%s",
                       message_has_type(&m.data, "HELO", 1) ? ": it requires a "
                                                              "shared_key"
                                                            : "");
    msgpack_unpacked_destroy(&m);
    return r;
}

static int sink_send_all(struct nomad_instance *in, const struct nomad_log_batch *batch)
{
    const struct fluentd_settings *settings = in->config;
    struct fluentd_sink *sink = in->state;
    unsigned char id[16];
    msgpack_sbuffer out;
    msgpack_packer p;
    char *chunk;
    int r = 0;

    if (sink->to.fd < 0) {
        if (channel_open(in, settings->address, &settings->tls, TIMEOUT_S, &sink->to) < 0)
            return -EAGAIN;
        r = *settings->shared_key ? sink_log_in(in, sink) : 0;
    }
    if (r < 0)
        return r;
    RAND_bytes(id, sizeof id);
    chunk = text_base64(id, sizeof id);
    msgpack_sbuffer_init(&out);
    msgpack_packer_init(&p, &out, msgpack_sbuffer_write);
    batch_encode(&p, settings, batch, chunk);
    r = channel_send(&sink->to, out.data, out.size);
    msgpack_sbuffer_destroy(&out);
    r = r < 0 ? nomad_fail(in, -EAGAIN, "%s: %s", settings->address, strerror(-r))
              : sink_wait_ack(in, sink, chunk);
    free(chunk);
    return r;
}

static int sink_send_batch(struct nomad_instance *in, const struct nomad_log_batch *batch,
                           nomad_duration *ret_after)
{
    struct fluentd_sink *sink = in->state;
    int r;

    (void)ret_after;
    if (channel_lock(in, &sink->lock) < 0)
        return -EAGAIN;
    r = sink_send_all(in, batch);
    if (r < 0)
        sink_disconnect(sink);
    pthread_mutex_unlock(&sink->lock);
    return r;
}

static const struct nomad_logs logs = { .size = sizeof logs, .send = sink_send_batch };
NOMAD_FACT("local_ports", "24224");
NOMAD_PLUGIN(LOGS, "fluentd", "1.0.0", &logs, .config = &settings_schema,
             .state_size = sizeof(struct fluentd_sink), .init = fluentd_init,
             .fini = fluentd_fini);
