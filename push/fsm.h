/* The replicated state of push notifications: endpoints, delivery progress and retries. */
#ifndef QUIPU_PUSH_FSM_H
#define QUIPU_PUSH_FSM_H

#include "services/service.h"

extern const struct service_ops push_service;

/* Reports the shard's pending work: the records in [*committed, *end), and the number of
 * devices that await a retry. Returns false if there is none. */
bool machine_wake(struct machine *m, uint64_t *committed, uint64_t *end, uint64_t *retries);

/* The notification state of a device that has an endpoint. Times are Unix milliseconds. */
struct machine_sleeper {
	uint32_t device, unread; /* `unread` is the badge of the last notification */
	uint64_t registered_ms, woken_ms;
	uint64_t n;	  /* last inbox sequence number notified or abandoned */
	uint64_t cursor;  /* last sequence number that the device acknowledged */
	uint8_t salt[16]; /* input of push_notification_id() */
};
/* Lists the account's devices that have an endpoint, and returns their number. */
unsigned machine_sleepers(struct machine *m, uint64_t account,
			  struct machine_sleeper out[DEVICES_MAX]);

/* Returns the device's encoded endpoint, or NULL. The pointer is valid until the next row
 * access. */
const uint8_t *machine_place(struct machine *m, uint64_t account, uint32_t device, uint32_t *len);
struct machine_late {
	uint64_t account, n, newest, since_ms; /* as in struct push_report */
	uint32_t device, tries, unread;
};
/* Calls `cb`, which must not access rows, for each pending retry. Returns 0 or a store error. */
int machine_late(struct machine *m, void (*cb)(void *arg, const struct machine_late *retry),
		 void *arg, struct err *e);

#endif
