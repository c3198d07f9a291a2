/* The corpus: the text messages that `quipu-bench corpus` sends, with their senders and
 * recipients. It is either loaded from a file or generated. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_TRAFFIC_H
#define QUIPU_TOOLS_QUIPU_BENCH_TRAFFIC_H

#include "base/buf.h"
#include "base/err.h"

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

/* Loads a tab-separated file, optionally gzipped. After a header line, each line has the fields
 * id, from, to, time and text. The text may use the escapes \\, \t, \n and \r.
 *
 * Keeps one line in `every`, up to `max` messages; 0 disables either limit. Returns 0 or an
 * ERR_* code. */
int traffic_load(struct traffic *t, const char *path, uint32_t max, uint32_t every, struct err *e);

/* Generates `n` messages from 343 senders to at most 2,699 recipients, with the size
 * distribution and skew of the NUS SMS corpus. The result is reproducible from `seed`. */
void traffic_generate(struct traffic *t, uint32_t n, uint64_t seed);
void traffic_release(struct traffic *t);

#endif
