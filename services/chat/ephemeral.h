/* What devices tell each other without the log: typing, ICE candidates, who is here.  From
 * a gateway's node to the leader of the recipient's shard, whose memory knows the devices
 * that follow, and on to their gateways.  Nothing is kept, answered or repeated, and on a
 * link that is behind it is dropped: whoever whispers says it again or does without.
 *
 * The leader judges as of what it has applied: a signal passes from accounts that the
 * recipient has accepted; whether somebody is here is told to those whom they accepted,
 * and neither by nor to an account that hides (services/account/contact.h). */
#ifndef QUIPU_SERVICES_CHAT_EPHEMERAL_H
#define QUIPU_SERVICES_CHAT_EPHEMERAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define WHISPER_BYTES_MAX 1200
#define WHISPER_QUEUE_MAX (1u << 20) /* bytes that wait for this node's own leaders */

enum whisper_kind {
	WHISPER_SIGNAL = 1,   /* bytes are the gateways' own */
	WHISPER_ASK = 2,      /* is `to` here?  No answer where that may not be known */
	WHISPER_PRESENCE = 3, /* the answer: here u8, last seen u32 (Unix time in minutes;
				 0: not known) */
};

struct whisper {
	enum whisper_kind kind;
	uint64_t to, from;
	uint32_t to_device; /* 0: all of them */
	uint32_t from_device;
	const uint8_t *bytes; /* borrowed */
	uint32_t len;	      /* <= WHISPER_BYTES_MAX */
};

/* Messages between nodes, from feature level 3 on; after the type, little endian:
 *   WHISPER  shard u32, whisper: to a leader
 *   HEARD    subscription u64, whisper: to who follows
 *   HERE     subscription u64, here u8
 * A whisper is kind u8, to u64, from u64, both devices u32, bytes to the end. */
enum whisper_message { MSG_WHISPER = 80, MSG_HEARD = 81, MSG_HERE = 82 };

struct node;
struct cursor;
/* What this node's gateway whispered to leaders that are here too; true: some. */
bool whispers_done(struct node *n);
/* True: the message was one of these. */
bool whisper_on_message(struct node *n, uint64_t peer, uint8_t type, struct cursor *c);

#endif
