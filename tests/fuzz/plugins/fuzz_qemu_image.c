/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the headers of disk images, which jobs provide. The name of a base image must be
 * terminated. */
#include <sys/mman.h>

#include "../../../plugins/driver-qemu/image.c"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct image m = { .fd = memfd_create("image", MFD_CLOEXEC) };

    if (m.fd < 0 || write(m.fd, data, size) != (ssize_t)size ||
        pread(m.fd, m.head, sizeof m.head, 0) < 0)
        abort();
    image_read_header(&m);
    if (!memchr(m.backing, '\0', sizeof m.backing))
        abort();
    close(m.fd);
    return 0;
}
