/* Proofs that device lists are in the key log, and that peers see the same log. */
#ifndef QUIPU_CLIENT_SESSIONS_DRIVER_TRANSPARENCY_H
#define QUIPU_CLIENT_SESSIONS_DRIVER_TRANSPARENCY_H

#include "client/sessions/peers.h"

/* Resumes the check of the tree head in a KEYSTORE_GOSSIP row. */
void transparency_load_gossip(struct session_manager *m, uint64_t account);
/* After all rows are loaded, requests the tree head that those checks need if it is missing. */
void transparency_resume_gossip(struct session_manager *m);
/* Build the path of a device list lookup, and handle its response. The handler returns false if
 * the server has no key log, in which case the lookup is repeated without a proof. */
void transparency_lookup_path(const struct session_manager *m, uint64_t account, char *path,
			      size_t size);
bool transparency_on_lookup(struct session_manager *m, struct sessions_peer *peer, unsigned status,
			    const char *body, size_t n);
/* Schedules the daily check of this account's entry in the key log. */
void transparency_monitor_self(struct session_manager *m);
/* Schedules the check of the tree head in incoming content. */
void transparency_on_gossip(struct session_manager *m, struct sessions_peer *peer,
			    const struct content *c);
bool transparency_consistency_due(struct session_manager *m, struct sessions_peer *peer);
void transparency_consistency_path(const struct session_manager *m,
				   const struct sessions_peer *peer, char *path, size_t size);
/* Returns false if the check must be repeated after a backoff. */
bool transparency_on_consistency(struct session_manager *m, struct sessions_peer *peer,
				 unsigned status, const char *body, size_t n);

#endif
