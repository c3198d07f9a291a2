/* The headers of the copies of a group message that fan-out appends to the members' inboxes. */
#include "services/chat/group.h"

#define NO_KEYS 255 /* takes the place of the number of per-device keys */

/* A direct message's headers list per-device keys. A copy has none, and names its group instead. */
void chat_headers(uint8_t out[CHAT_HEADERS], uint64_t group, uint64_t time_ms)
{
	out[0] = 0;
	out[1] = NO_KEYS;
	put_u64(out + 2, group);
	put_u64(out + 10, time_ms);
}

/* Returns the group ID, or 0 if these are not the headers of a copy. */
uint64_t chat_headers_group(const uint8_t *headers, size_t len)
{
	return len == CHAT_HEADERS && headers[0] == 0 && headers[1] == NO_KEYS ?
		       get_u64(headers + 2) :
		       0;
}
