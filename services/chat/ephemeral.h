/* Ephemeral signals: typing indicators, ICE candidates and presence.
 *
 * Signals bypass the log. A gateway sends one as a datagram to the leader of the recipient's
 * shard, which checks the recipient's privacy settings (inbox.c) and forwards it to the subscribed
 * devices. Signals are not stored, acknowledged or retried, and are dropped under backpressure.
 *
 * Encoding, little endian: kind (u8), to (u64), from (u64), to_device (u32), from_device (u32),
 * payload (the remaining bytes). */
#ifndef QUIPU_SERVICES_CHAT_EPHEMERAL_H
#define QUIPU_SERVICES_CHAT_EPHEMERAL_H

#include "consensus/client/shard_client.h"

#define EPHEMERAL_HEADER_LEN 25
#define EPHEMERAL_PAYLOAD_MAX 1200
#define EPHEMERAL_ENCODED_MAX (EPHEMERAL_HEADER_LEN + EPHEMERAL_PAYLOAD_MAX)
#define SUBSCRIBER_ONLINE 1u /* subscription flag: the app is in the foreground */

enum ephemeral_kind {
	/* The payload is defined by the gateway. */
	EPHEMERAL_SIGNAL = 1,
	/* Requests the presence of `to`. */
	EPHEMERAL_PRESENCE_REQUEST = 2,
	/* The response: online (u8), last seen (u32; Unix time in minutes, or 0 if unknown). It is
	 * empty if the requester may not see the presence. */
	EPHEMERAL_PRESENCE = 3,
};

struct ephemeral {
	enum ephemeral_kind kind;
	uint64_t to, from;
	uint32_t to_device; /* 0 for all devices */
	uint32_t from_device;
	const uint8_t *bytes; /* the payload, borrowed */
	uint32_t len;	      /* at most EPHEMERAL_PAYLOAD_MAX */
};

/* Encodes a signal and returns its length. */
size_t ephemeral_encode(uint8_t out[EPHEMERAL_ENCODED_MAX], const struct ephemeral *signal);

/* Decodes a datagram, into which the payload then points. Returns false if its length is invalid.
 * The caller must ignore unknown kinds. */
bool ephemeral_decode(struct ephemeral *signal, const uint8_t *data, size_t len);

/* Sends a copy of the signal towards the devices of signal->to. */
void ephemeral_send(struct shard_client *client, const struct ephemeral *signal);

/* Reports whether a subscribed device is in the foreground. A new subscription is not. */
void ephemeral_set_online(struct shard_client *client, struct shard_subscription *sub, bool online);

#endif
