/* Copies and frees the encrypted envelopes of outgoing messages. */
#include "client/store/outgoing_envelope.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

static const uint8_t *append(uint8_t **next, const uint8_t *p, uint32_t n)
{
	uint8_t *to = *next;

	if (n)
		memcpy(to, p, n);
	*next += n;
	return to;
}

void client_parcel_copy(struct client_parcel *to, const struct client_parcel *from)
{
	uint8_t *next;

	*to = *from;
	if (!from->body)
		return;
	next = xmalloc(client_parcel_size(from) + 1);
	to->body = append(&next, from->body, from->body_len);
	to->keys = append(&next, from->keys, from->keys_len);
	to->own = append(&next, from->own, from->own_len);
}

void client_parcel_release(struct client_parcel *p)
{
	free((void *)(uintptr_t)p->body);
	memset(p, 0, sizeof *p);
}
