/* Validates the fields of a client's `send` frame before the gateway proposes it to a shard. */
#include "base/proto/message_class.h"
#include "base/proto/send_lane.h"
#include "gateway/messaging/send_validation.h"
#include "services/chat/group.h"

#define CALL_TTL_MAX_S 120

const char *send_validate(const struct wire *w, uint64_t account)
{
	uint64_t cls = wire_u(w, W_CLASS);

	if (wire_u(w, W_SEQ) == 0)
		return "seq must not be 0";
	if (wire_u(w, W_AFTER) >= wire_u(w, W_SEQ))
		return "the field after must be less than seq";
	if (wire_u(w, W_AFTER) && seq_lane(w->u[W_AFTER]) != seq_lane(w->u[W_SEQ]))
		return "the field after must be in the same lane as seq";
	if (w->u[W_TO] == 0)
		return "the recipient (to) must not be 0";
	if (cls > CLASS_STATE)
		return "this message class is reserved for the server";
	if (cls == CLASS_VOID && wire_has(w, W_BODY) && w->b[W_BODY].n)
		return "a void message (class 0) must not have a body";
	if (cls == CLASS_VOID && (wire_has(w, W_KEYS) || wire_has(w, W_OWN)))
		return "a void message (class 0) must not have keys";
	if (chat_is_group(w->u[W_TO]) && cls != CLASS_VOID && !wire_u(w, W_GEPOCH))
		return "a group message requires gepoch, the group epoch";
	if (chat_is_group(w->u[W_TO]) && (wire_has(w, W_KEYS) || wire_has(w, W_OWN)))
		return "a group message must not have per-device keys";
	if (cls == CLASS_STATE && w->u[W_TO] != account)
		return "a state message (class 6) must be addressed to the sender's own "
		       "account";
	if (wire_u(w, W_TTL) > (cls == CLASS_CALL ? CALL_TTL_MAX_S : TTL_MAX_S))
		return "ttl exceeds the maximum for this message class";
	return NULL;
}
