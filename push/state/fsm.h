/* The replicated state of push notifications: endpoints, delivery progress and retries. */
#ifndef QUIPU_PUSH_STATE_FSM_H
#define QUIPU_PUSH_STATE_FSM_H

#include "push/state/command.h"
#include "services/service.h"

extern const struct service_ops push_service;

/* Reports the shard's pending work: the records in [*committed, *end), and the number of
 * devices that await a retry. Returns false if there is none, and no moved record is pending
 * (moved_records.h). */
bool push_fsm_backlog(struct fsm *m, uint64_t *committed, uint64_t *end, uint64_t *retries);

/* The notification state of a device that has an endpoint. Times are Unix milliseconds. */
struct push_device {
	uint32_t device, unread; /* `unread` is the badge of the last notification */
	uint64_t registered_ms, notified_ms;
	uint64_t notified_seq; /* last inbox sequence number notified or abandoned */
	uint64_t cursor;       /* last sequence number that the device acknowledged */
	uint8_t salt[16];      /* input of push_notification_id() */
};
/* Lists the account's devices that have an endpoint, and returns their number. It is 0 if the
 * shard does not own the account. */
unsigned push_fsm_devices(struct fsm *m, uint64_t account, struct push_device out[DEVICES_MAX]);

/* Returns the device's encoded endpoint, or NULL. The pointer is valid until the next row
 * access. */
const uint8_t *push_fsm_endpoint(struct fsm *m, uint64_t account, uint32_t device, uint32_t *len);

/* Calls `cb`, which must not access rows, for each pending retry. Returns 0 or a store error. */
int push_fsm_list_retries(struct fsm *m, void (*cb)(void *arg, const struct push_report *retry),
			  void *arg, struct err *e);

#endif
