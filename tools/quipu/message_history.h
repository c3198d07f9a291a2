/* All messages of a device, read back from its file: what `list`, `history` and
 * `chat` show, and where `send --id` looks whether it has sent before. */
#ifndef QUIPU_TOOLS_QUIPU_MESSAGE_HISTORY_H
#define QUIPU_TOOLS_QUIPU_MESSAGE_HISTORY_H

#include "base/buf.h"
#include "client/e2ee/crdt.h"
#include "client/store/key_rows.h"
#include "tools/lib/plain.h"
#include "tools/quipu/app.h"

/* What a body says, whether it was encrypted or not. */
struct said {
	enum content_kind kind; /* 0: nothing that this program knows */
	bool plain;		/* the server could read it */
	struct span text;
	struct span data;      /* of a group's name */
	struct span mids;      /* of receipts */
	uint64_t conversation; /* 0: plain ones do not tell */
	uint64_t ref_sender;
	uint8_t ref[16]; /* what is answered, changed, reacted to */
	bool resent;
	uint8_t resend[16];
	unsigned n_files;
	struct attachment files[CONTENT_ATTACHMENTS_MAX];
};
/* `body` is as it was before it was sealed; what `out` has is borrowed from it. */
void said_read(struct said *out, uint8_t cls, bool plain, const void *body, size_t n);

#define RECORD_OWN_COPY 1u /* flag: by another device of this account */
#define RECORD_REQUEST 2u  /* flag: by a stranger, whom the account has not accepted */

enum msg_state { MSG_OPEN, MSG_ACKED, MSG_REFUSED };

struct reader { /* of a message to a group */
	uint64_t account;
	bool read; /* else it has only got it */
};

struct msg {
	uint64_t peer; /* with whom: an account, or a group */
	uint64_t from; /* who wrote it, when it is not ours */
	uint64_t lamport, seq, n, time_ms;
	uint64_t again;	 /* n of the record that had it when this one was unreadable */
	uint64_t end_ms; /* it vanishes then; 0: not, or nobody has read it */
	uint32_t device;
	uint8_t mid[16];
	uint8_t cls;
	enum content_kind kind;	    /* 0: unknown, or it could not be read */
	bool mine, delivered, read; /* the last two: told by the peer, or some member */
	unsigned n_readers;
	struct reader *readers;
	bool plain, unreadable;
	bool news;    /* a change of the group (body) that is worth a word */
	bool request; /* by a stranger who asks to write */
	bool invited; /* arrived while its group was a pending invitation */
	/* An edit, a reaction, a deletion, an answer: of or to this message. */
	uint64_t ref_sender;
	uint8_t ref[16];
	const struct msg *answers; /* it, if it is here; NULL */
	/* What those have made of this one. */
	bool edited, deleted;
	char mine_reaction[CONTENT_REACTION_MAX + 1], peer_reaction[CONTENT_REACTION_MAX + 1];
	enum msg_state state;
	uint32_t len;
	uint8_t *body;		   /* len bytes and a zero */
	unsigned n_files, file_no; /* number of the first one, for `get` */
	struct attachment *files;  /* without thumbnails */
	char problem[STORE_PROBLEM_MAX];
};

struct book {
	const struct vault *vault; /* for what is sealed; NULL: nothing is */
	struct msg **msg;	   /* owned; in the order of the file until sorted */
	size_t n, cap;
	unsigned files;
	struct map by_mid;   /* first 8 bytes of the id -> struct msg_link */
	struct map told;     /* first 8 bytes of ids that we told to be read */
	struct map groups;   /* hash of the last change that was judged; owned */
	struct map gone;     /* what the store forgot: twice the n, or twice the seq and 1 */
	bool over;	     /* something has vanished, and is in the file still */
	struct keyrows rows; /* as far as they are needed for: */
	struct crdt
		shared; /* what our devices share (client/messenger/account_state.h), when it was read */
	const uint8_t *only; /* read nothing but the message with this id; NULL: all */
	struct buf old;	     /* lv each: old messages from another device (history_transfer.h) */
};

void book_init(struct book *b, const struct vault *vault);
void book_release(struct book *b);
/* Profile and book, sorted, for a command that only reads; with --sync it receives first.
 * APP_OK, or the exit status and nothing is to be released. */
int book_open(struct app *a, const struct options *o, struct book *b);
/* Read the file, if there is one. */
int book_load(struct book *b, const struct profile *p, struct err *e);
void book_add(struct book *b, const struct store_op *op);
/* The same for what is not sealed: a record as the engine gives it, or what we have just
 * said with its mid, destination and time. */
void book_add_record(struct book *b, const struct client_record *r);
void book_add_own(struct book *b, const uint8_t mid[16], uint64_t to, uint64_t seq,
		  const struct said *said);
/* The user's own message with this id; NULL. */
struct msg *book_own(const struct book *b, const uint8_t mid[16]);
/* Has this account written to `peer`?  Then he is no stranger, whatever the server said
 * when an answer was very quick. */
bool book_wrote(const struct book *b, uint64_t peer);
/* Is this record, or this own send (the other one is 0), one that vanishes?  When: as in
 * client/messenger/expiry.h, and in the past if it has. */
bool book_fades(const struct book *b, uint64_t n, uint64_t seq, uint64_t *end_ms);
/* For one that has just come, what book_sort() finds for all: what it answers. */
void book_answered(const struct book *b, struct msg *m, uint64_t self);
/* Was the author told that we have read it? */
bool book_told(const struct book *b, const uint8_t mid[16]);
/* The file with this number, and its message in *of; NULL: there is none. */
const struct attachment *book_file(const struct book *b, unsigned number, const struct msg **of);
/* (lamport, account, device); unacked last (protocol.md 8).  Then edits, reactions and
 * deletions are applied in that order, so every device comes to the same.  Requests that
 * were answered or accepted are none any more. */
void book_sort(struct book *b, uint64_t self);
/* `m` says what `as` does, text and files. */
void msg_say(struct msg *m, const struct msg *as);
/* How many have read it, of those who have got it. */
unsigned msg_read_by(const struct msg *m);
/* "", "✓" acked, "✓✓" delivered, "✓✓ read", "✗" refused, "…" on its way; in a group "✓✓ 3 got
 * it, 1 read it".  One static buffer. */
const char *msg_ticks(const struct msg *m);

#endif
