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

enum quipu_device_kind {
	QUIPU_DEVICE_UNKNOWN,
	QUIPU_DEVICE_PHONE,
	QUIPU_DEVICE_TABLET,
	QUIPU_DEVICE_COMPUTER,
	QUIPU_DEVICE_TERMINAL,
};

/* The four fields after `id` are shared by the account's devices, and hidden from the server.
 * Each is empty or 0 if it is not known. */
struct quipu_device {
	uint32_t id;
	const char *name;
	enum quipu_device_kind kind;
	/* Both times are too early if the device that recorded them had a slow clock. */
	uint64_t added_ms;  /* when it was registered or linked */
	uint64_t active_ms; /* when it last reported being online, which it does every 6 hours */
	bool primary, current;
	bool next_primary; /* see quipu_transfer_primary() */
	uint8_t key[32];   /* public identity key */
};
struct quipu_devices {
	size_t n;
	const struct quipu_device *items;
};
/* Lists this account's devices as of the last quipu_refresh_devices() or server notice. */
int quipu_get_devices(struct quipu *q, struct quipu_devices **devices, struct quipu_error *error);
/* Updates that list. On the primary device, this also drops the devices that have logged out. */
int quipu_refresh_devices(struct quipu *q, struct quipu_op *op);

/* Sets this device's kind, and its name unless it has one. Call it after registering or linking; a
 * repetition has no effect. Error: QUIPU_ERR_INVALID. */
int quipu_describe_device(struct quipu *q, const char *name, enum quipu_device_kind kind,
			  struct quipu_error *error);
/* Renames any device of this account. Changes of the descriptions cause QUIPU_EVENT_PROFILE for
 * this account. Errors: QUIPU_ERR_INVALID, QUIPU_ERR_NOT_FOUND. */
int quipu_rename_device(struct quipu *q, uint32_t device, const char *name,
			struct quipu_error *error);

/* Logs a device out for good, and replaces the keys of the account state and the profile.
 * Errors: QUIPU_ERR_NOT_FOUND; QUIPU_ERR_DENIED unless this is the primary device and `device` is
 * another one. */
int quipu_remove_device(struct quipu *q, uint32_t device, struct quipu_op *op);

/* Makes a linked device the primary one, and this one a linked device. The safety number stays. The
 * other device continues the backup under the same recovery key, and this one deletes that key and
 * the account's identity key. Both devices must be connected.
 *
 * Errors: QUIPU_ERR_DENIED unless this is the primary device; QUIPU_ERR_NOT_FOUND; QUIPU_ERR_BUSY
 * while a backup is being restored or deleted, or the history is being sent to the device.
 * QUIPU_ERR_TIMEOUT with the name "device-offline" means that nothing has changed. With the name
 * "transfer-pending", the device is `next_primary`, and takes the role when it connects. Until
 * then, the only possible change of the devices is its removal, after which the role stays here. */
int quipu_transfer_primary(struct quipu *q, uint32_t device, struct quipu_op *op);

/* Linking adds a device to an account. The user carries one code, and confirms on both devices:
 *
 *   new device                                primary device
 *   quipu_link_request()   ----- code ---->   quipu_link_inspect()
 *                                             ask: link the device with this name?
 *   quipu_link_await()     <---- server ---   quipu_link_approve(); show the digits meanwhile
 *   ask: this account, and the same digits?
 *   quipu_link_accept()    <---- server -->
 *
 * Do not skip the questions: a stranger can send the user a code, and an onlooker can scan one.
 * Each name is chosen by the other device, so only the digits identify that device.
 *
 * Each step must follow within 5 minutes. If one fails on the new device, start again. The history
 * follows in the background, newest messages first, while the primary device is connected; see
 * QUIPU_EVENT_HISTORY. */
struct quipu_link {
	uint64_t account;
	uint32_t device; /* the new device; 0 until it is linked */
	char account_name[129], device_name[129];
	char digits[7];
};
/* The code is secret. Errors: QUIPU_ERR_INVALID for the name; QUIPU_ERR_EXISTS if the device has an
 * account and is not stopped. */
int quipu_link_request(struct quipu *q, const char *device_name, char **code, struct quipu_op *op);
/* Completes when a primary device has approved the code. Errors: QUIPU_ERR_TIMEOUT;
 * QUIPU_ERR_VERIFY; QUIPU_ERR_EXISTS if this device has the history of another account. */
int quipu_link_await(struct quipu *q, struct quipu_link *link, struct quipu_op *op);
/* Completes when this device is linked and can send. Errors: QUIPU_ERR_TIMEOUT, QUIPU_ERR_VERIFY.
 */
int quipu_link_accept(struct quipu *q, struct quipu_link *link, struct quipu_op *op);

/* Describes the link of a code, and changes nothing. Errors: QUIPU_ERR_INVALID; QUIPU_ERR_VERIFY;
 * QUIPU_ERR_EXISTS if another account has used the code; QUIPU_ERR_DENIED unless this is the
 * primary device. */
int quipu_link_inspect(struct quipu *q, const char *code, struct quipu_link *link,
		       struct quipu_op *op);
/* Waits until the new device accepts, and links it. After an error or a restart, it can be called
 * again with the same code. Errors: those above, and QUIPU_ERR_TIMEOUT. If the link is refused or
 * expires after the device was added to the list, the device is removed again. */
int quipu_link_approve(struct quipu *q, const char *code, struct quipu_link *link,
		       struct quipu_op *op);

/* Reports that the user has answered a question with no, on either device. The other device's step
 * then fails with QUIPU_ERR_DENIED and the name "refused". Error: QUIPU_ERR_INVALID. */
int quipu_link_refuse(struct quipu *q, const char *code, struct quipu_op *op);

/* Starts sending the history again to one of this account's other devices. quipu_sync() waits
 * for it. Error: QUIPU_ERR_NOT_FOUND. */
int quipu_send_history(struct quipu *q, uint32_t device, struct quipu_error *error);

#ifdef __cplusplus
}
#endif

#endif
