/* Encodes and sends ephemeral signals: typing indicators, call signaling and presence. A signal
 * bypasses the log and is never stored or retried. It goes to the leader of the recipient's shard,
 * which forwards it to the subscribed devices (inbox.c). */
#include "services/chat/ephemeral.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/cursor.h"

#include <string.h>

size_t ephemeral_encode(uint8_t out[EPHEMERAL_ENCODED_MAX], const struct ephemeral *signal)
{
	AN(signal->len <= EPHEMERAL_PAYLOAD_MAX);
	out[0] = (uint8_t)signal->kind;
	put_u64(out + 1, signal->to);
	put_u64(out + 9, signal->from);
	put_u32(out + 17, signal->to_device);
	put_u32(out + 21, signal->from_device);
	if (signal->len)
		memcpy(out + EPHEMERAL_HEADER_LEN, signal->bytes, signal->len);
	return EPHEMERAL_HEADER_LEN + signal->len;
}

bool ephemeral_decode(struct ephemeral *signal, const uint8_t *data, size_t len)
{
	struct cursor in = cursor_of(data, len);

	signal->kind = (enum ephemeral_kind)cursor_u8(&in);
	signal->to = cursor_u64(&in);
	signal->from = cursor_u64(&in);
	signal->to_device = cursor_u32(&in);
	signal->from_device = cursor_u32(&in);
	signal->len = (uint32_t)cursor_left(&in);
	signal->bytes = cursor_bytes(&in, signal->len);
	return !in.bad && signal->len <= EPHEMERAL_PAYLOAD_MAX;
}

void ephemeral_send(struct shard_client *client, const struct ephemeral *signal)
{
	uint8_t data[EPHEMERAL_ENCODED_MAX];
	size_t len = ephemeral_encode(data, signal);

	shard_client_send_datagram(client, shard_client_shard_of(client, signal->to), data, len);
}

/* Reports whether the subscribed device's app is in the foreground, for presence requests. */
void ephemeral_set_online(struct shard_client *client, struct shard_subscription *sub, bool online)
{
	shard_client_set_flags(client, sub, online ? SUBSCRIBER_ONLINE : 0);
}
