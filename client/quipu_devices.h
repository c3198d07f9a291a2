/* libquipu: listing, linking and removing an account's devices. The conventions of quipu.h
 * apply. */
#ifndef QUIPU_CLIENT_QUIPU_DEVICES_H
#define QUIPU_CLIENT_QUIPU_DEVICES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

struct quipu;
struct quipu_error;
struct quipu_op;

struct quipu_device {
	uint32_t id;
	bool primary, current;
	uint8_t key[32]; /* public identity key */
};
struct quipu_devices {
	size_t n;
	const struct quipu_device *items;
};
/* Lists this account's devices as of the last quipu_refresh_devices() or server notice. */
int quipu_get_devices(struct quipu *q, struct quipu_devices **devices, struct quipu_error *error);
/* Updates that list. On the primary device, this also drops the devices that have logged out. */
int quipu_refresh_devices(struct quipu *q, struct quipu_op *op);

/* Logs a device out for good. Errors: QUIPU_ERR_NOT_FOUND; QUIPU_ERR_DENIED unless this is the
 * primary device and `device` is another one. */
int quipu_remove_device(struct quipu *q, uint32_t device, struct quipu_op *op);

/* Linking adds a device to an account. The user carries two strings between the devices:
 *
 *   primary device                            new device
 *   quipu_link_invitation()  -- invitation -> quipu_link_request()
 *   quipu_link_approve()     <---- code ----  quipu_link_await()
 *
 * Both then show the same six digits. The history follows in the background, newest messages
 * first, while the primary device is connected; see QUIPU_EVENT_HISTORY. */
struct quipu_link {
	uint32_t device; /* the new device */
	char digits[7];
};
/* Error: QUIPU_ERR_DENIED unless this is the primary device. */
int quipu_link_invitation(struct quipu *q, char **invitation, struct quipu_error *error);
/* The code is valid for 5 minutes. Errors: QUIPU_ERR_INVALID; QUIPU_ERR_EXISTS if the device has
 * an account and is not stopped. */
int quipu_link_request(struct quipu *q, const char *invitation, const char *name, char **code,
		       struct quipu_op *op);
/* Completes when this device is linked and can send. Errors: QUIPU_ERR_TIMEOUT,
 * QUIPU_ERR_VERIFY. */
int quipu_link_await(struct quipu *q, struct quipu_link *link, struct quipu_op *op);
/* Errors: QUIPU_ERR_INVALID, QUIPU_ERR_VERIFY, QUIPU_ERR_DENIED. */
int quipu_link_approve(struct quipu *q, const char *code, struct quipu_link *link,
		       struct quipu_op *op);
/* Starts sending the history again to one of this account's other devices. quipu_sync() waits
 * for it. Error: QUIPU_ERR_NOT_FOUND. */
int quipu_send_history(struct quipu *q, uint32_t device, struct quipu_error *error);

#ifdef __cplusplus
}
#endif

#endif
