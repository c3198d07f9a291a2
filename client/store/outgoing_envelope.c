#include "client/store/outgoing_envelope.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

static const uint8_t *append(uint8_t **at, const uint8_t *p, uint32_t n)
{
	uint8_t *to = *at;

	if (n)
		memcpy(to, p, n);
	*at += n;
	return to;
}

void client_parcel_copy(struct client_parcel *to, const struct client_parcel *from)
{
	uint8_t *at;

	*to = *from;
	if (!from->body)
		return;
	at = xmalloc(client_parcel_size(from) + 1);
	to->body = append(&at, from->body, from->body_len);
	to->keys = append(&at, from->keys, from->keys_len);
	to->own = append(&at, from->own, from->own_len);
}

void client_parcel_release(struct client_parcel *p)
{
	free((void *)(uintptr_t)p->body);
	memset(p, 0, sizeof *p);
}
