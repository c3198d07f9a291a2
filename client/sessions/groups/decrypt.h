/* Decrypts received group messages. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_DECRYPT_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_DECRYPT_H

#include "client/sessions/group_table.h"

/* On success, *tag is that of the sender's identity key (sessions_identity_tag()). */
enum delivery_decrypt_result groups_decrypt(struct session_manager *m,
					    const struct delivery_in_envelope *envelope,
					    struct buf *content, uint64_t *tag);
/* Retries the deferred messages that may have become readable, and returns true if it did. Must not
 * be called from an engine callback. */
bool groups_retry_decryption(struct session_manager *m, struct sessions_group *g);
/* Checks a CONTENT_RESEND, whose envelope has the form that `resent_group` describes. If its group
 * names a newer device list for the sender, that list is looked up, and the answer is dropped until
 * the request is repeated. A message that a restore has lost is deferred instead, and also while
 * this device lacks the group changes that allow it. */
enum delivery_decrypt_result groups_check_resend(struct session_manager *m,
						 const struct delivery_in_envelope *decrypted,
						 const struct content *answer);
/* Schedules another attempt for the account's messages, which may wait for its device list. */
void groups_on_lookup_done(struct session_manager *m, uint64_t account);

#endif
