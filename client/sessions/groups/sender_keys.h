/* Distributes this device's sender keys, and encrypts group messages. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_SENDER_KEYS_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_SENDER_KEYS_H

#include "client/sessions/group_table.h"

void groups_load_sender_key(struct session_manager *m, struct sessions_group *g);
enum delivery_encrypt_result groups_encrypt(struct session_manager *m, const struct client_entry *e,
					    struct client_out_envelope *out, const char **problem);
/* Looks up the account if a group names a newer device list than the pinned one. Call it before a
 * group's secrets are encrypted for the account. They are withheld if the server withholds the
 * list. */
void groups_seek_list(const struct session_manager *m, struct sessions_peer *peer);
/* Returns the devices that must not read one-to-one content, as bits of peers_device_bit().
 *
 * Those are all devices if it is the key or title of a group that has not admitted the peer's
 * pinned identity, or any secret of a group that names a withheld list for the peer. A sender key
 * is also withheld from the identities and devices that have appeared since it was queued: the
 * server decides when a message is encrypted again, and the key decrypts everything that was sent
 * meanwhile. */
unsigned groups_excluded_devices(const struct session_manager *m, const struct sessions_peer *peer,
				 struct bytes content);
/* Resends the sender key to a member that requested it. The key decrypts only future messages,
 * because the requesting device may be new or stolen. Earlier ones must be requested themselves. */
void groups_resend_key(struct session_manager *m, struct sessions_group *g,
		       const struct sessions_peer *peer);
/* Sends the key to the members that lack it, if a message waits for that. Returns true if this call
 * has completed the distribution. Must not be called from an engine callback. */
bool groups_distribute_key(struct session_manager *m, struct sessions_group *g);

#endif
