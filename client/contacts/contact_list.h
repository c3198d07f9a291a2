/* This device's copy of the server's list of accepted and blocked accounts (/v1/contacts).
 *
 * Every named account should be accepted unless it is blocked. The holder compares the names with
 * the copy, and accepts the missing accounts in the background. That also restores the server's
 * list after a new registration, which keeps only the blocks. */
#ifndef QUIPU_CLIENT_CONTACTS_CONTACT_LIST_H
#define QUIPU_CLIENT_CONTACTS_CONTACT_LIST_H

#include "client/contacts/backoff.h"

/* The state of the background work. It starts as zeros. */
struct contact_list {
	uint64_t checksum; /* of CRDT_NAME when `pending` was computed */
	bool checked;	   /* `pending` is up to date */
	bool outdated;	   /* the list must be fetched again */
	bool pending;	   /* for that reason, or because a named account must be accepted */
	bool running;	   /* an operation is doing so */
	struct backoff backoff;
};

/* Returns the device's instance, which contacts.c owns, or NULL after it was closed. */
struct contact_list *contacts_list(struct quipu *q);

/* Discards the recorded acceptances if they belong to an earlier registration. */
void contact_list_started(struct quipu *q);
void contact_list_poll(struct quipu *q);
/* Applies a CONTENT_CONTACT_STATUS, and ignores other content. */
void contact_list_on_record(struct quipu *q, const struct client_record *r,
			    const struct content *c);

/* Makes the background work check the account's status on the server again. */
void contact_list_recheck(struct quipu *q, uint64_t account);

/* Appends the IDs of the blocked accounts, as u64. */
void contact_list_blocked(struct quipu *q, struct buf *ids);

#endif
