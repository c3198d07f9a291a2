/* Limits on what other accounts can make the session manager store, fetch and send. The table in
 * docs/internals/client-limits.md has the numbers.
 *
 * Work is charged to the origin of the record that caused it. Each origin has limits of its own, so
 * strangers cannot use up those of group members, nor group members those of contacts. */
#ifndef QUIPU_CLIENT_SESSIONS_INBOUND_H
#define QUIPU_CLIENT_SESSIONS_INBOUND_H

#include "client/sessions/peers.h"

#define INBOUND_STRANGERS_MAX 2000 /* strangers whose keys are kept */

struct inbound {
	uint64_t requests_us[ORIGINS]; /* token buckets of background requests */
	uint64_t auto_messages_us;     /* when the next automatic message is due; 0 if none */
};

enum origin inbound_origin(const struct session_manager *m, const struct client_record *r);
bool inbound_is_blocked(const struct session_manager *m, uint64_t account);
/* Returns false for a pending invitation. */
bool inbound_group_is_accepted(const struct session_manager *m, uint64_t group);
/* Schedules a lookup of the account's device list that no send has to wait for. */
void inbound_lookup(struct session_manager *m, uint64_t account, enum origin origin);
/* Exempts such a lookup, if one is scheduled, from the budgets, and makes sends wait for it. */
void inbound_expedite_lookup(struct sessions_peer *peer);
/* Return the time from which the origin's budget, or that and the account's, allow a request.
 * It is monotonic, or 0 if they already do. */
uint64_t inbound_budget_us(const struct session_manager *m, enum origin origin);
uint64_t inbound_lookup_us(const struct session_manager *m, const struct sessions_peer *peer);
/* Charges a request to an origin, and to `peer` unless that is NULL. */
void inbound_charge(struct session_manager *m, enum origin origin, struct sessions_peer *peer);
/* Schedules an automatic message. The caller has checked that the account may get one. */
void inbound_add_auto_message(struct session_manager *m, struct sessions_peer *peer,
			      enum auto_message kind);
/* Returns when the rate limit will allow the message (monotonic), or 0 if it already does. */
uint64_t inbound_auto_message_us(const struct session_manager *m, const struct sessions_peer *peer,
				 enum auto_message kind);
/* Marks the message as sent, and charges it to that limit. */
void inbound_finish_auto_message(struct session_manager *m, struct sessions_peer *peer,
				 enum auto_message kind);
/* Makes sessions_poll() send the due automatic messages at this time at the latest. */
void inbound_schedule_auto_messages(struct session_manager *m, uint64_t at_us);

#endif
