/* Assigns a push priority to records. */
#include "base/proto/message_class.h"
#include "push/state/command.h"
#include "services/chat/group.h"

#include <string.h>

/* Delivery flags (docs/reference/protocol.md). */
#define FLAG_REQUEST 2u /* from a sender that the recipient has not accepted */
#define FLAG_URGENT 4u

/* A server event stores its kind in the record's headers. */
static bool is_prekey_warning(const struct record *r)
{
	static const char kind[] = "prekeys-low";

	return r->headers_len == sizeof kind - 1 && memcmp(r->headers, kind, sizeof kind - 1) == 0;
}

enum push_priority push_priority_of(const struct record *r)
{
	bool non_contact = r->msg_flags & FLAG_REQUEST;

	if (!r->n || chat_is_group(r->key))
		return PUSH_PRIORITY_NONE;
	/* The device must upload prekeys, or new sessions with it become weaker or impossible. */
	if (r->cls == CLASS_EVENT)
		return is_prekey_warning(r) ? PUSH_PRIORITY_LOW : PUSH_PRIORITY_NONE;
	if (r->sender == r->key)
		return PUSH_PRIORITY_NONE;
	switch (r->cls) {
	case CLASS_MESSAGE:
		return non_contact ? PUSH_PRIORITY_LOW : PUSH_PRIORITY_HIGH;
	case CLASS_CONTROL:
		return r->msg_flags & FLAG_URGENT && !non_contact ? PUSH_PRIORITY_HIGH :
								    PUSH_PRIORITY_LOW;
	case CLASS_CALL:
		return non_contact ? PUSH_PRIORITY_LOW : PUSH_PRIORITY_CALL;
	}
	return PUSH_PRIORITY_NONE;
}
