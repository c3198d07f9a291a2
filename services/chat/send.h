/* Applies the command that sends a message (CMD_SEND) in a shard's state machine. */
#ifndef QUIPU_SERVICES_CHAT_SEND_H
#define QUIPU_SERVICES_CHAT_SEND_H

#include "services/service.h"

/* Computes the Lamport timestamp of the next record. `seen` comes from the client; `origin`
 * is the timestamp that another shard gave the same message, or 0.
 * Returns ST_OK, or ST_CLOCK if `seen` is too high. The limit rises with time, and *retry_ms is
 * then the milliseconds until it reaches `seen` (0 if it never will). */
int chat_next_timestamp(struct fsm *m, uint64_t seen, uint64_t origin, uint64_t *stamp,
			uint64_t *retry_ms);

/* Applies a send. *r starts as zeros, except for its shard. Returns 0 or a store error. */
int chat_apply_send(struct fsm *m, const struct cmd_send *s, const uint8_t nonce[16],
		    struct send_result *r, struct err *e);

#endif
