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
	uint64_t duties_us;	       /* when the next duty is due, or 0 if there is none */
};

enum origin inbound_origin(const struct session_manager *m, const struct client_record *r);
bool inbound_is_blocked(const struct session_manager *m, uint64_t account);
/* Returns false for a pending invitation. */
bool inbound_group_is_accepted(const struct session_manager *m, uint64_t group);
/* Schedules a lookup of the account's device list that no send has to wait for. */
void inbound_lookup(struct session_manager *m, uint64_t account, enum origin origin);
/* Exempts such a lookup, if one is scheduled, from the budgets, and makes sends wait for it. */
void inbound_expedite_lookup(struct sessions_peer *peer);
/* Return the time from which the origin's budget, or that and the account's, allow a request. */
uint64_t inbound_budget_us(const struct session_manager *m, enum origin origin);
uint64_t inbound_lookup_us(const struct session_manager *m, const struct sessions_peer *peer);
/* Charges a request to an origin, and to `peer` unless that is NULL. */
void inbound_charge(struct session_manager *m, enum origin origin, struct sessions_peer *peer);
/* Schedules a duty. The caller has checked that the account may get automatic messages. */
void inbound_add_duty(struct session_manager *m, struct sessions_peer *peer, enum duty duty);
/* Returns the time from which the duty's rate limit allows it, or 0 for now. */
uint64_t inbound_duty_us(const struct session_manager *m, const struct sessions_peer *peer,
			 enum duty duty);
void inbound_finish_duty(struct session_manager *m, struct sessions_peer *peer, enum duty duty);
/* Makes sessions_poll() check the duties at this time at the latest. */
void inbound_schedule_duties(struct session_manager *m, uint64_t at_us);

#endif
