/* How the session manager reports inbox records that are undecryptable or invalid. */
#ifndef QUIPU_CLIENT_SESSIONS_UNREADABLE_H
#define QUIPU_CLIENT_SESSIONS_UNREADABLE_H

#include "client/sessions/manager_impl.h"

/* Wipes content that is authentic, but is malformed or contradicts its envelope. A chat message is
 * still delivered, with an empty body, so that the user learns that something was sent. */
enum delivery_decrypt_result sessions_on_invalid_content(
	struct session_manager *m, const struct delivery_in_envelope *envelope,
	struct buf *content);
/* Reports a record that could not be decrypted, so that its message or key is requested again. */
enum delivery_decrypt_result sessions_on_unreadable(struct session_manager *m,
						    const struct client_record *r,
						    const char *reason);
/* Only counts and reports such a record, without repairing the session. */
enum delivery_decrypt_result sessions_report_unreadable(struct session_manager *m,
							enum sessions_event_type type,
							const struct client_record *r,
							const char *reason);

#endif
