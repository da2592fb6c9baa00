/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions that this plugin uses from NVIDIA's management library. The
 * library belongs to the card's driver, so it is opened at run time. Each function is
 * looked up under the name of the version whose types are declared here. */
#ifndef NVML_H
#define NVML_H

#include <stddef.h>

enum nvml_result {
    NVML_OK = 0,
    NVML_NOT_SUPPORTED = 3,
    NVML_NO_DRIVER = 9,
    NVML_LOST = 15
};
enum nvml_clock { NVML_CLOCK_GRAPHICS = 0, NVML_CLOCK_MEMORY = 2 };
enum nvml_ecc { NVML_ECC_UNCORRECTED = 1, NVML_ECC_SINCE_BOOT = 0 };

typedef struct nvml_device *nvml_device;
struct nvml_memory {
    unsigned long long total, free, used;
};
struct nvml_use {
    unsigned gpu, memory;
};
struct nvml_errors {
    unsigned long long l1, l2, memory, registers;
};
struct nvml_pci {
    char short_id[16];
    unsigned domain, bus, device, device_id, subsystem_id;
    char id[32];
};

/* N(member, name in the library, parameter types, true if it can be missing) */
#define NVML_FUNCTIONS(N)                                                                \
    N(init, "nvmlInit_v2", (void), false)                                                \
    N(shutdown, "nvmlShutdown", (void), false)                                           \
    N(driver_version, "nvmlSystemGetDriverVersion", (char *, unsigned), false)           \
    N(count, "nvmlDeviceGetCount_v2", (unsigned *), false)                               \
    N(by_index, "nvmlDeviceGetHandleByIndex_v2", (unsigned, nvml_device *), false)       \
    N(uuid, "nvmlDeviceGetUUID", (nvml_device, char *, unsigned), false)                 \
    N(name, "nvmlDeviceGetName", (nvml_device, char *, unsigned), false)                 \
    N(memory, "nvmlDeviceGetMemoryInfo", (nvml_device, struct nvml_memory *), false)     \
    N(bar1, "nvmlDeviceGetBAR1MemoryInfo", (nvml_device, struct nvml_memory *), true)    \
    N(pci, "nvmlDeviceGetPciInfo_v3", (nvml_device, struct nvml_pci *), true)            \
    N(minor, "nvmlDeviceGetMinorNumber", (nvml_device, unsigned *), true)                \
    N(link_generation, "nvmlDeviceGetMaxPcieLinkGeneration", (nvml_device, unsigned *),  \
      true)                                                                              \
    N(link_width, "nvmlDeviceGetMaxPcieLinkWidth", (nvml_device, unsigned *), true)      \
    N(max_clock, "nvmlDeviceGetMaxClockInfo", (nvml_device, unsigned, unsigned *), true) \
    N(power_limit, "nvmlDeviceGetPowerManagementLimit", (nvml_device, unsigned *), true) \
    N(power, "nvmlDeviceGetPowerUsage", (nvml_device, unsigned *), true)                 \
    N(temperature, "nvmlDeviceGetTemperature", (nvml_device, unsigned, unsigned *),      \
      true)                                                                              \
    N(use, "nvmlDeviceGetUtilizationRates", (nvml_device, struct nvml_use *), true)      \
    N(encoder, "nvmlDeviceGetEncoderUtilization", (nvml_device, unsigned *, unsigned *), \
      true)                                                                              \
    N(decoder, "nvmlDeviceGetDecoderUtilization", (nvml_device, unsigned *, unsigned *), \
      true)                                                                              \
    N(errors, "nvmlDeviceGetDetailedEccErrors",                                          \
      (nvml_device, unsigned, unsigned, struct nvml_errors *), true)                     \
    N(display, "nvmlDeviceGetDisplayMode", (nvml_device, unsigned *), true)              \
    N(persistence, "nvmlDeviceGetPersistenceMode", (nvml_device, unsigned *), true)      \
    N(mig_mode, "nvmlDeviceGetMigMode", (nvml_device, unsigned *, unsigned *), true)     \
    N(mig_count, "nvmlDeviceGetMaxMigDeviceCount", (nvml_device, unsigned *), true)      \
    N(mig_by_index, "nvmlDeviceGetMigDeviceHandleByIndex",                               \
      (nvml_device, unsigned, nvml_device *), true)

struct nvml {
    void *library;
#define N(member, name, args, optional) int(*member) args;
    NVML_FUNCTIONS(N)
#undef N
};

/* Calls a library function. Returns NVML_NOT_SUPPORTED if the library lacks the function.
 */
#define NVML(n, function, ...)                                                           \
    ((n)->function ? (n)->function(__VA_ARGS__) : NVML_NOT_SUPPORTED)

/* Opens the library, which then stays open. Returns NULL, or the reason why it cannot be
 * used. */
const char *nvml_open(struct nvml *nvml, const char *library, bool *ret_installed);

#endif
