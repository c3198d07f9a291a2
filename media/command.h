/* The commands of family MEDIA (services/service.tbl): what an account has beside the log.
 *
 *	CREATE   pending: so many bytes with this digest may come, till then
 *	FINISH   final: they lie in the store (media/store/store.h), for so long
 *	DROP     doomed: its owner wants it gone
 *	SWEEP    doomed: its time is over, or its account is; the answer says whose bytes
 *	         may be taken away now
 *	GONE     they are: the row goes
 *
 * Where there is an origin (media/cdn/origin.h), each object has a place in the order of what
 * has to be done there, from the moment it is final, or was taken away here:
 *	PLACED   the origin has them; the answer says of which it should not any more
 *	LEFT     instead of GONE: they are gone here; the row of one that was final goes when
 *	         GONE says so of the origin
 *	STUCK    it does not get there, and why
 *	AGAIN    they are to be brought there, whatever was said of them
 *
 * A row is made before the first byte is written and goes after the last one was taken
 * away, so what lies in a store without a row belongs to nobody.  Rows live in the shard
 * of their owner; so that whoever has nothing but a name finds it, an object's id is
 * drawn until it falls into the slot of its owner's.
 *
 * Limits come with CREATE: a gateway knows them, replicas must not differ.  SWEEP and what
 * follows are of a shard; their account is the home of the first id. */
#ifndef QUIPU_MEDIA_COMMAND_H
#define QUIPU_MEDIA_COMMAND_H

#include "base/buf.h"
#include "base/crypto/hash.h"
#include "base/rand.h"

#include <stdbool.h>
#include <stdint.h>

#define MEDIA_ID 16
#define MEDIA_SIZE_MAX (1ull << 40) /* bytes of an object */
#define MEDIA_IDS_MAX 256	    /* of one SWEEP or GONE, and of an answer */
#define MEDIA_KNOWN_MAX 15	    /* asked for at once */
#define MEDIA_TTL_MAX_S (400u * 86400)
#define MEDIA_WHY_MAX 200 /* bytes that say why an object is stuck */

enum media_state {
	MEDIA_NONE = 0,
	MEDIA_PENDING = 1,
	MEDIA_FINAL = 2,
	MEDIA_DOOMED = 3,
	MEDIA_LEAVING = 4, /* its bytes are gone here, and leave the origin */
};

enum media_op {
	MEDIA_CREATE = 1, /* id, digest, size, ttl_s, quota, objects, epoch */
	MEDIA_FINISH = 2, /* id, ttl_s; 0: a little longer than records live */
	MEDIA_DROP = 3,	  /* id, epoch */
	MEDIA_SWEEP = 4,  /* ids -> a byte each: 1, its bytes may go */
	MEDIA_GONE = 5,	  /* ids */
	MEDIA_PLACED = 6, /* ids -> a byte each: 1, it is wanted there */
	MEDIA_LEFT = 7,	  /* ids */
	MEDIA_STUCK = 8,  /* id, objects: tries, why */
	MEDIA_AGAIN = 9,  /* ids -> result.n: how many are final */
	MEDIA_OPS = 10,
};

struct media_cmd {
	enum media_op op;
	uint32_t epoch;	  /* of the device that asks; ST_DEVICE_REMOVED */
	uint32_t objects; /* that the account may have; ST_MEDIA_QUOTA */
	uint32_t n;	  /* ids */
	uint64_t size, ttl_s;
	uint64_t quota;	       /* bytes of all of them; likewise */
	const uint8_t *digest; /* 32; borrowed, as the ids */
	const uint8_t *ids;    /* 16 each */
	const char *why;       /* borrowed too */
	uint32_t why_len;
};

/* The bytes of a command: op u8, epoch varint, objects varint, size varint, ttl_s varint,
 * quota varint, digest lv (0 or 32), ids lv; of STUCK: why lv. */
void media_encode(struct buf *out, const struct media_cmd *x);
bool media_decode(struct media_cmd *x, const uint8_t *p, size_t n);
/* Does the command make room for more bytes? */
bool media_adds(const uint8_t *p, size_t n);

/* The id by which an object's shard is found, as an account's own is (node_shard_of). */
uint64_t media_home(const uint8_t id[MEDIA_ID]);
/* A new one, in the slot of `account`. */
void media_draw(uint8_t id[MEDIA_ID], uint64_t account, struct rand *r);
/* Not by dice: the same one for the same bytes (their digest) under the same key of the
 * account's.  Who does not have the bytes cannot tell the id. */
void media_draw_by(uint8_t id[MEDIA_ID], uint64_t account, const char *key,
		   const uint8_t digest[SHA256_LEN]);
/* Makes it the id of a picture that a gateway made anew, and that everybody may see: no
 * other object has such a one, so nothing else is ever shown for one. */
void media_show(uint8_t id[MEDIA_ID]);
bool media_is_shown(const uint8_t id[MEDIA_ID]);
bool media_fits(const uint8_t id[MEDIA_ID], uint64_t account);
/* 32 hex digits and a zero; and back, false: it is none. */
void media_name(char name[2 * MEDIA_ID + 1], const uint8_t id[MEDIA_ID]);
bool media_id(uint8_t id[MEDIA_ID], const char *name);

/* What QUERY_MEDIA is asked for: the first byte of the key.  Answers, little endian: */
enum media_ask {
	MEDIA_ASK_ROW = 'r',	/* id; account and device of the query are the asker's ->
				  MEDIA_ROW bytes; ST_NOT_FOUND: none, or another's */
	MEDIA_ASK_USE = 'u',	/* of the account -> bytes u64, objects u32, rows u32 */
	MEDIA_ASK_ALL = 'a',	/* the same of the shard.  In this query and those below the
				  account says nothing, and is not 0 */
	MEDIA_ASK_DUE = 'd',	/* now u64 -> ids whose time is over, at most MEDIA_IDS_MAX */
	MEDIA_ASK_KNOWN = 'k',	/* ids, at most MEDIA_KNOWN_MAX -> enum media_state u8 each */
	MEDIA_ASK_LIST = 'l',	/* id: those behind it -> id 16 and MEDIA_ROW each, at most
				  MEDIA_IDS_MAX, ascending */
	MEDIA_ASK_WHERE = 'w',	/* ids, as KNOWN -> enum media_place u8 each */
	MEDIA_ASK_TODO = 't',	/* enum media_todo u8, n u64: what has a later place in that
				  order -> where the order ends u64, then MEDIA_TODO each,
				  ascending, at most MEDIA_IDS_MAX */
	MEDIA_ASK_STUCK = 's',	/* id: those behind it -> id 16, ms u64, tries u32, why lv
				  each, ascending, as many as fit an answer */
	MEDIA_ASK_ORIGIN = 'o', /* -> three counts u64: to come, to leave, stuck; since when
				   the first one waits to come, ms u64, 0: none does */
};

/* What has to be done at the origin. */
enum media_todo {
	TODO_COMES = 1,
	TODO_LEAVES = 2,
};
struct media_todos {
	uint64_t last; /* place in the order that was given last */
	uint64_t comes, leaves, stuck;
};
enum media_todo_entry {
	TODO_N = 0,	/* u64, its place in the order */
	TODO_SINCE = 8, /* u64, ms */
	TODO_ID = 16,	/* 16 */
	TODO_ROW = 32,	/* MEDIA_ROW */
};

/* A row, in the state and in answers. */
enum media_row {
	MR_ACCOUNT = 0,	 /* u64 */
	MR_SIZE = 8,	 /* u64 */
	MR_CREATED = 16, /* u64, ms */
	MR_DUE = 24,	 /* u64, ms: its time is over then; 0: doomed */
	MR_DIGEST = 32,	 /* 32 */
	MR_STATE = 64,	 /* u32, enum media_state */
	MR_PLACE = 68,	 /* u32, enum media_place */
	MR_TODO = 72,	 /* u64, its place in the order of the origin; 0: none */
	MEDIA_ROW = 80,
};
#define MEDIA_TODO (TODO_ROW + MEDIA_ROW)

/* Of a final object: is it at the origin? */
enum media_place {
	PLACE_HERE = 0,
	PLACE_ORIGIN = 1, /* of a doomed one: it may be */
	PLACE_STUCK = 2,
};

#endif
