/* SPDX-License-Identifier: Apache-2.0 */
#include "common/net/download.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/text/text.h"

int download_open(struct nomad_instance *in, struct download *d,
                  const struct nomad_fetch_request *rq)
{
    *d = (struct download){ .rq = rq };
    d->fd = open(rq->dest, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    return d->fd < 0 ? nomad_fail(in, -errno, "cannot create '%s': %s", rq->dest,
                                  strerror(errno))
                     : 0;
}

int64_t download_get_size(const struct download *d)
{
    const char *size = d->rs ? text_map_get(&d->rs->headers, "content-length") : "";

    return *size ? atoll(size) : -1;
}

int download_poll(void *ref)
{
    struct download *d = ref;

    if (!d->error && d->rq->progress &&
        d->rq->progress(d->rq->ref, d->done, download_get_size(d)) != 0)
        d->error = -ECANCELED;
    return d->error;
}

int download_write(void *ref, const void *p, size_t n)
{
    struct download *d = ref;
    const char *at = p, *end = at + n;

    if (d->rq->max_bytes > 0 && d->done + (int64_t)n > d->rq->max_bytes)
        return d->error = -EFBIG;
    while (at < end) {
        ssize_t k = write(d->fd, at, (size_t)(end - at));

        if (k < 0 && errno == EINTR)
            continue;
        if (k < 0)
            return d->error = -errno;
        at += k;
    }
    d->done += (int64_t)n;
    return download_poll(d);
}

int download_close(struct nomad_instance *in, struct download *d, const char *what, int r)
{
    if (d->fd < 0)
        return r;
    if (close(d->fd) < 0 && !d->error)
        d->error = -errno;
    if (d->error)
        r = nomad_fail(in, d->error, "%s: %s", what,
                       d->error == -EFBIG
                           ? "the download exceeds the limits in client.artifact"
                       : d->error == -ECANCELED ? "the download was canceled"
                                                : strerror(-d->error));
    if (r < 0)
        unlink(d->rq->dest);
    return r;
}
