/* The commands of family PUSH (services/service.tbl): devices that are not connected, as the log
 * knows them.
 *
 *   place    where the device can be woken: bytes that only the carriers read (push/push.h)
 *   mark     every record before it was looked at by the shard's leader, and what came of
 *            it is written down: woken for a number, late (it will be tried again), or dead
 *
 * A record for an account with places moves the end of what is to be looked at; accounts
 * without any cost nothing.  Who was woken and does not come has one row that says so: a
 * new leader begins at the mark, with what is late, whatever else sleeps.
 *
 * result.n of PLACE is the last number of the inbox: what comes behind it wakes.
 *
 * `cmd.account` and `cmd.device` are the device's, of TOLD anything.  Bytes, little endian:
 *	PLACE  1, epoch varint, place lv: empty: nowhere any more
 *	TOLD   2, mark varint, then of each device: account u64, device varint, outcome u8,
 *	       number varint, and
 *	         WOKEN  unread varint
 *	         LATE   tries, since, newest, unread varints
 *	         DEAD   tries, since varints, why lv
 *	         GONE   registered varint
 *	RETRY  3: dead letters of the account (1: of all here) are late from now on */
#ifndef QUIPU_PUSH_COMMAND_H
#define QUIPU_PUSH_COMMAND_H

#include "services/command.h"
#include "log/record.h"

#define SLEEPER_PLACE_MAX 2560u
#define SLEEPER_WHY_MAX 160u
#define SLEEPER_DEAD_MAX 1000u	       /* dead letters of a shard: the newest ones */
#define SLEEPER_ALL 1u		       /* in RETRY: no account is called so */
#define SLEEPER_TOLD_BYTES (48u << 10) /* of one TOLD; the rest goes into the next */

enum sleeper_op { SLEEPER_PLACE = 1, SLEEPER_TOLD = 2, SLEEPER_RETRY = 3 };

enum sleeper_outcome {
	SLEEPER_WOKEN = 1, /* for everything up to `n` */
	SLEEPER_LATE = 2,  /* no carrier took it yet */
	SLEEPER_DEAD = 3,  /* given up: not for `n`, and what came before it */
	SLEEPER_GONE = 4,  /* the carrier knows no such place */
	SLEEPER_CAME = 5,  /* it was late, and came by itself */
};

struct sleeper_told {
	uint64_t account, n;
	uint64_t newest; /* LATE: there is more by now, up to this one */
	uint32_t device;
	enum sleeper_outcome outcome;
	uint32_t unread; /* messages: WOKEN: as it was told; LATE: not told yet */
	uint32_t tries;
	uint64_t since_ms;	/* of the first try */
	uint64_t registered_ms; /* GONE: the place of then, no newer one */
	const char *why;	/* not terminated when decoded */
	uint32_t why_len;	/* <= SLEEPER_WHY_MAX */
};

/* These clear `out`, which the command borrows. */
void sleeper_place_cmd(struct cmd *c, uint64_t account, uint32_t device, uint32_t epoch,
		       const void *place, uint32_t len, struct buf *out);
void sleeper_retry_cmd(struct cmd *c, uint64_t account, struct buf *out);
/* Then sleeper_told_put() for each, and sleeper_told_end(). */
void sleeper_told_begin(uint64_t mark, struct buf *out);
void sleeper_told_put(struct buf *out, const struct sleeper_told *t);
void sleeper_told_end(struct cmd *c, const struct buf *out);

/* A command as decoded.  `told` is checked whole: sleeper_told_get() then cannot fail. */
struct sleeper_cmd {
	enum sleeper_op op;
	uint32_t epoch;
	uint64_t mark;
	const uint8_t *bytes; /* the place; what was told */
	uint32_t len;
};
struct cursor;
bool sleeper_cmd_get(struct sleeper_cmd *s, const struct cmd *c); /* false: malformed */
bool sleeper_told_get(struct sleeper_told *t, struct cursor *c);

/* ---- what wakes (protocol.md 9) -------------------------------------------------- */

enum sleeper_call {
	SLEEPER_SLEEPS, /* receipts, keys, state, own copies, most events: it is there when
			   the device comes */
	SLEEPER_QUIET,	/* some time: reactions, edits, requests of strangers, few prekeys */
	SLEEPER_LOUD,	/* a message, and what its writer calls urgent */
	SLEEPER_RINGS,	/* a call: now, or never */
};
enum sleeper_call sleeper_call(const struct record *r);

/* ---- queries --------------------------------------------------------------------- */

/* QUERY_PUSH: the first byte of the key.  Answers, little endian. */
enum sleeper_ask {
	SLEEPER_ASK_PLACE = 'p',  /* of the device: registered ms, woken ms, woken for: u64
				     each; place.  ST_NOT_FOUND: it has none */
	SLEEPER_ASK_STATUS = 's', /* any account of the shard: mark, end, late, dead: u64
				     each */
	SLEEPER_ASK_DEAD = 'd',	  /* likewise; from: slot u32 BE -> next slot u32 (0: all
				     were shown), then letters: account, n, since ms, given
				     up ms: u64, device, tries u32, why lv */
};
#define SLEEPER_PLACE_HEAD 24
#define SLEEPER_STATUS 32

#endif
