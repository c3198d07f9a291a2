/* A model of one honest device's view of a group in which only admins may add members, and must
 * approve those who use the invite link. It follows
 * base/proto/group_rules.c and client/sessions/groups/rights.c.
 *
 * The server is hostile. It chooses which changes, statements, notices, device lists and messages the
 * device sees, and when. It has the keys of MEMBER and OUTSIDER, those that the honest CREATOR has
 * revoked, and the invite key. Signatures and hashes are assumed to be perfect.
 *
 * Each BUG_ macro plants a fault that an assertion must catch. */
#define EPOCHS 6
#define LISTS 3

#define CREATOR 0
#define MEMBER 1
#define OUTSIDER 2
#define ACCOUNTS 3

#define NONE 0
#define UNAPPROVED 1	/* or waiting, which is the same if only admins approve */
#define PLAIN 2
#define ADMIN 3

#define ALL_LISTS 255

/* The creator's identity key and device list. The attacker has a device of each earlier list, and each
 * earlier identity key. */
byte key = 1, list = 1;

/* The device's state. */
byte epoch = 1, notified = 1;
byte role[ACCOUNTS];
byte could_send[ACCOUNTS];			/* a bit for each epoch */
byte group_key = 1, group_list = 1, admitted = 1;	/* the creator's identity in the group */
byte pinned_key = 1, pinned_list = 1;
byte enforced;					/* the creator's earlier lists are revoked */

/* Only the assertions read these. */
byte settled_key = 1, settled_list = 1;		/* pinned before the last complete fetch */
byte last_as_member[ACCOUNTS];			/* an epoch, or 0 */
bool admitted_outsider;				/* an admin has signed that */
bool entrusted;	/* the creator, or a key not known to be revoked, has made the attacker an admin */

/* The choices of one step. */
byte actor, target, signer_key, signer_list, number, i;

#define IS_TRUSTED (actor == CREATOR && signer_key >= settled_key && \
		    (signer_key > settled_key || signer_list >= settled_list))
#define IS_OTHER_MEMBER (role[target] != NONE && target != actor)

#ifdef BUG_REVOKED_KEY
#define IS_REVOKED false
#else
#define IS_REVOKED (signer_list < enforced)
#endif
#define MAY_SIGN (role[actor] >= ADMIN && (actor != CREATOR || \
		  (signer_key == group_key && signer_list >= group_list && !IS_REVOKED)))

inline record_epoch() {
	for (i : 0 .. ACCOUNTS - 1) {
		if
		:: role[i] >= PLAIN ->
			could_send[i] = could_send[i] | 1 << epoch;
			last_as_member[i] = epoch
		:: else
		fi
	}
}

inline next_epoch() {
	epoch++;
	record_epoch()
}

/* The attacker names any identity for the creator's account. */
inline admit() {
	role[target] = PLAIN;
	admitted_outsider = admitted_outsider || target == OUTSIDER;
	if
	:: target == CREATOR ->
		select (group_key : 1 .. key);
		select (group_list : 1 .. LISTS);
		admitted = group_list;
		enforced = 0
	:: else
	fi
}

inline signed_change() {
	select (actor : 0 .. ACCOUNTS - 1);
	select (signer_key : 1 .. key);
	select (signer_list : 1 .. LISTS);
	if
	:: MAY_SIGN && (signer_key < key || signer_list <= list) ->
		assert(IS_TRUSTED || entrusted);
		group_list = (actor == CREATOR -> signer_list : group_list);
		if
		:: role[target] < PLAIN || IS_OTHER_MEMBER -> admit()
		:: IS_OTHER_MEMBER -> role[target] = NONE
		:: role[target] == PLAIN -> role[target] = ADMIN; entrusted = true
		:: role[target] == ADMIN -> role[target] = PLAIN
		:: skip		/* a setting */
		fi;
		next_epoch()
	:: else
	fi
}

/* The target signs a join with the invite key. Its withdrawal has the effect of an eviction. */
inline join() {
#ifdef BUG_OPEN_LINK
	role[target] = PLAIN;
#else
	role[target] = UNAPPROVED;
#endif
	next_epoch()
}

inline statement() {
	if
	:: target == CREATOR -> select (group_list : group_list .. LISTS)
	:: role[target] = UNAPPROVED
	:: role[target] = NONE
	fi;
#ifdef BUG_INHERITANCE
	role[MEMBER] = (role[CREATOR] < PLAIN && role[MEMBER] == PLAIN -> ADMIN : role[MEMBER]);
#endif
	next_epoch()
}

inline complete_fetch() {
	if
#ifdef BUG_UNSIGNED_EPOCH
	:: pinned_key != group_key && pinned_list > group_list -> enforced = ALL_LISTS
#else
	:: pinned_key != group_key && pinned_list > admitted -> enforced = ALL_LISTS
#endif
	:: pinned_key == group_key && pinned_list > group_list -> enforced = pinned_list
	:: else
	fi;
	settled_key = pinned_key;
	settled_list = pinned_list
}

/* The target sends a message that claims the epoch `number`. */
inline message() {
	select (number : 1 .. epoch);
	if
#ifdef BUG_OLD_EPOCH
	:: number < epoch || role[target] >= PLAIN ->
#else
	:: could_send[target] >> number & 1 && (number >= notified || role[target] >= PLAIN) ->
#endif
		assert(last_as_member[target] >= notified)
	:: else
	fi
}

init {
	role[CREATOR] = ADMIN;
	role[MEMBER] = PLAIN;
	record_epoch();
	do
	:: atomic {
		select (target : 0 .. ACCOUNTS - 1);
		if
		:: list < LISTS -> list++		/* the creator removes a device */
		:: list < LISTS -> list++; key++	/* or registers again */
		:: pinned_key = key; pinned_list = list
		:: notified < epoch -> notified++
		:: epoch < EPOCHS -> signed_change()
		:: epoch < EPOCHS && role[target] != NONE -> statement()
		:: epoch < EPOCHS && target != CREATOR && role[target] < PLAIN -> join()
		:: true -> complete_fetch()	/* unguarded, its else would cover these options */
		:: message()
		fi;
		assert(role[OUTSIDER] < PLAIN || admitted_outsider);
		actor = 0; target = 0; signer_key = 0; signer_list = 0; number = 0
	}
	od
}
