/* The corpus: the text messages that `quipu-harness corpus` sends, with their senders and
 * recipients. It is either loaded from a file or generated. */
#ifndef QUIPU_TESTS_HARNESS_COMMON_TRAFFIC_H
#define QUIPU_TESTS_HARNESS_COMMON_TRAFFIC_H

#include "base/buf.h"
#include "base/err.h"
#include "tests/harness/common/commands.h"

struct corpus_message {
	uint32_t from, to;    /* user indexes */
	uint32_t offset, len; /* location of the text in traffic.bytes */
	uint32_t seq;	      /* the sender's sequence number, from 1 */
	uint32_t after;	      /* seq of the sender's previous message to `to`, or 0 */
	uint32_t prev;	      /* index + 1 of that message, or 0 */
	uint32_t next;	      /* index + 1 of the sender's next message, or 0 */
};

struct traffic {
	struct corpus_message *messages;
	uint32_t n, n_users, n_senders, n_recipients;
	uint32_t *first;    /* per user: index + 1 of the first message sent, or 0 */
	uint32_t *expected; /* per user: number of messages received */
	struct buf bytes;   /* the texts of all messages, concatenated */
};

/* Loads the corpus file, or generates messages if there is none. The same options always yield
 * the same messages. */
int traffic_from_options(struct traffic *t, const struct harness_options *o, struct err *e);
void traffic_release(struct traffic *t);

#endif
