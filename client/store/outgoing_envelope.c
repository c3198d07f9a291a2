/* Copies and frees the envelopes of outgoing messages. An envelope is one ciphertext together with
 * its encrypted key for each recipient device. It is stored so that retransmissions do not advance
 * the ratchets. */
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

void client_out_envelope_copy(struct client_out_envelope *to,
			      const struct client_out_envelope *from)
{
	uint8_t *next;

	*to = *from;
	if (!from->body)
		return;
	next = xmalloc(client_out_envelope_size(from) + 1);
	to->body = append(&next, from->body, from->body_len);
	to->keys = append(&next, from->keys, from->keys_len);
	to->own_keys = append(&next, from->own_keys, from->own_keys_len);
}

void client_out_envelope_release(struct client_out_envelope *p)
{
	free((void *)(uintptr_t)p->body);
	memset(p, 0, sizeof *p);
}
