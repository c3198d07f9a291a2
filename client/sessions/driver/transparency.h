/* Keeps the device lists of peers proven in the key log, and checks that they see the same log. */
#ifndef QUIPU_CLIENT_SESSIONS_DRIVER_TRANSPARENCY_H
#define QUIPU_CLIENT_SESSIONS_DRIVER_TRANSPARENCY_H

#include "client/sessions/key_log.h"
#include "client/sessions/peers.h"

/* Fills in m->request for a lookup of its account. */
void transparency_prepare_lookup(struct session_manager *m);
/* Handles a response to that request with status 200. */
enum key_log_verdict transparency_on_lookup(struct session_manager *m, struct sessions_peer *peer,
					    struct bytes response);

/* Schedules a background lookup if the proof of a list that is being used is over a day old. */
void transparency_renew(struct session_manager *m, struct sessions_peer *peer, enum origin origin);

/* Schedules the check of the tree head, if any, in content from a peer. */
void transparency_on_gossip(struct session_manager *m, struct sessions_peer *peer,
			    const struct client_record *r, const struct content *c,
			    enum origin origin);
/* Resumes such a check, for which a KEYSTORE_GOSSIP row exists. */
void transparency_load_gossip(struct session_manager *m, uint64_t account);

#endif
