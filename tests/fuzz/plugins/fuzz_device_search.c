/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the search for device files, and checks that a stream has the same result in one
 * piece and byte by byte. */
#include "../../../plugins/driver-docker/device_search.c"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct device_search whole = { 0 }, bytes = { 0 };

    device_search_read(&whole, (const char *)data, size);
    for (size_t i = 0; i < size; i++)
        device_search_read(&bytes, (const char *)data + i, 1);
    if (whole.result != bytes.result || whole.skip_size != bytes.skip_size)
        abort();
    return 0;
}
