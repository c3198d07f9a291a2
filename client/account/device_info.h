/* The descriptions of this account's devices in the account state. `key` is always the public
 * identity key of a device. */
#ifndef QUIPU_CLIENT_ACCOUNT_DEVICE_INFO_H
#define QUIPU_CLIENT_ACCOUNT_DEVICE_INFO_H

#include "client/quipu_devices.h"
#include "client/runtime/runtime.h"

/* Completes the description of the device with d->key. The name is allocated in `result`. */
void device_info_fill(struct quipu *q, void *result, struct quipu_device *d);

/* Records the name and the date of a device that the primary device is about to add. */
void device_info_on_linking(struct quipu *q, const uint8_t *key, const char *name);

/* Reports this device's activity, and changes of the descriptions. Call it while connected. */
void device_info_poll(struct quipu *q);

#endif
