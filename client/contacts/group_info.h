/* The titles, pictures and descriptions of groups, together called their info, as stored in the
 * database. The last two are the extras, which are loaded only when they are needed.
 *
 * The signed group state holds only a ciphertext that commits to the info
 * (client/e2ee/group/title.h). The info itself arrives in encrypted messages, and is accepted if it
 * matches that ciphertext. A device keeps the last info that it knew until it obtains the current
 * one. */
#ifndef QUIPU_CLIENT_CONTACTS_GROUP_INFO_H
#define QUIPU_CLIENT_CONTACTS_GROUP_INFO_H

#include "client/runtime/runtime.h"

/* Info as it is sent. The ranges are borrowed. */
struct group_details {
	struct bytes key; /* PRIM_KEY bytes, or empty for the title of an invitation */
	struct bytes title, picture, description;
};

enum group_info_flags {
	GROUP_HAS_KEY = 1,
	GROUP_HAS_EXTRAS = 2,
	/* This device must send the info to the group, or its introduction while it waits. */
	GROUP_ANNOUNCE = 4,
	GROUP_REFETCH = 8, /* this device may have missed changes */
	/* The server has refused them: a change that it cannot see has removed this account. */
	GROUP_DENIED = 16,
	GROUP_ANNOUNCE_KEY = 32, /* this device must send its new table key to the group */
	GROUP_HAS_NEWCOMER = 64, /* a member was admitted since this account's last rekey */
	GROUP_CHOSEN = 128,	 /* the user shares the profile here; see group_was_chosen() */
};

/* The record of a group that this account is or was a member of. The extras are stored apart. */
struct group_info {
	uint64_t id;
	uint8_t flags;	   /* enum group_info_flags */
	uint8_t suffix;	   /* see names_set_group_info() */
	uint8_t queries;   /* rounds of queries for the current info so far */
	uint64_t query_ms; /* steady time of the next round, or 0 */
	uint64_t source;   /* the member that is most likely to answer, or 0 */
	uint64_t author;   /* the member that set the info or added this account; 0 if unknown */
	uint64_t inviter;  /* the account that admitted this one, or this one; 0 if unknown */
	struct group_identity inviter_identity; /* with which it signed that change */
	uint32_t inviter_device;		/* the signer */
	uint64_t profiles_ms;	/* steady time of the next check of the members' profiles, or 0 */
	uint8_t profile_checks; /* that have left a profile missing */
	/* The epoch of this account's earliest device list whose devices may know the table key. */
	uint32_t table_list_epoch;
	uint8_t rekey_salt[SHA256_LEN]; /* the hash that precedes this account's last rekey */
	uint8_t key[PRIM_KEY], extras_hash[SHA256_LEN];
	uint8_t table_key[PRIM_KEY]; /* of the last rekey that this device knows the key of */
	size_t signed_len;
	uint8_t signed_title[CONTENT_TITLE_MAX];
	/* The remaining fields are not stored. */
	char title[QUIPU_NAME_MAX + 1]; /* normalized; empty if unknown or not a valid name */
	uint8_t saved_hash[SHA256_LEN]; /* of the last write; most group changes need none */
	bool checked;			/* the groups module has nothing to do before query_ms */
	bool profiles_waiting;		/* that check needs the table key, or the user's consent */
	uint64_t profiles_checked_ms;	/* steady time of the last check, or 0 */
	bool refetching;		/* the fetch for GROUP_REFETCH has started */
};

/* All records, sorted by ID. They are cached until the database changes externally. */
struct group_table {
	struct group_info **items;
	size_t n, cap;
	bool loaded;
	uint64_t generation; /* changes with any title; not 0 once loaded */
};

/* Returns the device's table, loading it if necessary. */
struct group_table *group_table(struct quipu *q);
void group_table_clear(struct quipu *q);
/* Makes the check of the members' profiles due in the groups of `member`, or in all for 0. */
void group_table_check_profiles(struct quipu *q, uint64_t member);

/* The results are valid until the cache is dropped, which runtime_enter() may do. */
struct group_info *group_info_find(struct quipu *q, uint64_t group);
struct group_info *group_info_find_or_add(struct quipu *q, uint64_t group);
/* Stores a record, and clears `checked` and `profiles_waiting`. */
void group_info_save(struct quipu *q, struct group_info *info);
/* Deletes a record with its extras and profile keys, and drops the cache. */
void group_info_delete(struct quipu *q, uint64_t group);

/* Return true if the stored or the given info is the one that the signed state commits to. */
bool group_info_is_current(const struct group_info *info, const struct groupstate *s);
bool group_details_match(const struct group_details *d, const struct groupstate *s);
/* Returns the key of the group's table of profile keys, or NULL if this device lacks it. */
const uint8_t *group_info_table_key(const struct group_info *info, const struct groupstate *s);
/* Adopts a key if the signed state commits to it. Returns true if so; the caller saves `info`. */
bool group_info_set_table_key(struct group_info *info, const struct groupstate *s,
			      struct bytes key);
/* Appends the ciphertext for a group change. */
void group_details_encrypt(const struct group_details *d, uint64_t group, struct buf *out);

/* Replaces and stores the info, and emits QUIPU_EVENT_PROFILE. It keeps the suffix. */
void group_info_replace(struct quipu *q, struct group_info *info, const struct group_details *d);
/* Yields an empty title if the text is not a valid name. */
void group_title_normalize(char title[QUIPU_NAME_MAX + 1], struct bytes text);
/* The ranges of *d point into `info` and into `extras`, which the caller wipes. */
void group_info_get(struct quipu *q, const struct group_info *info, struct group_details *d,
		    struct buf *extras);

/* The encoding is the four ranges, each with a varint length. An empty description is omitted. The
 * decoder ignores anything after them, and returns false if the input is malformed or exceeds a
 * limit. */
void group_details_encode(const struct group_details *d, struct buf *out);
bool group_details_decode(struct group_details *d, struct bytes bytes);

/* Returns true if this account is a member, or is assumed to be until the changes are fetched. */
bool group_info_is_joined(struct quipu *q, const struct group_info *info);

/* Returns true if the server has refused a group's changes, as it does for a non-member. */
bool groups_is_denied(struct quipu *q, uint64_t group);

#endif
