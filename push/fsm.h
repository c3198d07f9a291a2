/* The replicated state of push notifications: endpoints, delivery progress and retries. */
#ifndef QUIPU_PUSH_FSM_H
#define QUIPU_PUSH_FSM_H

#include "services/service.h"

extern const struct service_ops push_service;

/* Records from *mark to *end may have somebody to wake, and *late devices wait for another
 * try.  false: there is nothing. */
bool machine_wake(struct machine *m, uint64_t *mark, uint64_t *end, uint64_t *late);
struct machine_sleeper {
	uint32_t device, unread; /* unread: as it was told when it was woken last */
	uint64_t registered_ms, woken_ms;
	uint64_t n;	  /* woken for, or given up, up to this number */
	uint64_t cursor;  /* acknowledged */
	uint8_t salt[16]; /* for the ids of its wake-ups */
};
/* Devices of an account that can be woken; how many. */
unsigned machine_sleepers(struct machine *m, uint64_t account,
			  struct machine_sleeper out[DEVICES_MAX]);
/* NULL: nowhere.  Good until the next look at a row. */
const uint8_t *machine_place(struct machine *m, uint64_t account, uint32_t device, uint32_t *len);
struct machine_late {
	uint64_t account, n, newest, since_ms; /* as in sleeper_told */
	uint32_t device, tries, unread;
};
/* All of them; cb looks at no row. */
int machine_late(struct machine *m, void (*cb)(void *arg, const struct machine_late *l), void *arg,
		 struct err *e);

#endif
