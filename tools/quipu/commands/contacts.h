/* Accepting and blocking other accounts.
 *
 * An account becomes a contact when the user accepts it or sends it a message. Messages from
 * non-contacts arrive as message requests, and messages from blocked accounts are not
 * delivered. The server stores this state for all of the user's devices. The profile caches the
 * block list for offline use. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_CONTACTS_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_CONTACTS_H

#include "client/uv/rest.h"
#include "tools/quipu/app.h"

enum contact_status { CONTACT_STATUS_NONE, CONTACT_STATUS_ACCEPTED, CONTACT_STATUS_BLOCKED };

/* Returns true if `account` is in the profile's cached block list. */
bool contacts_is_blocked(const struct profile *p, uint64_t account);

/* Fetches the block list and saves it in the profile. Returns an APP_* exit status. */
int contacts_fetch_blocked(struct app *a);

/* State of the /accept, /block and /unblock commands of an interactive chat. */
struct chat_contacts {
	struct app *app;
	struct client_rest *rest; /* opened on first use */
	struct client_request request;
	char path[40];	  /* URL path of `request` */
	uint64_t account; /* the account whose status the request changes */
	enum contact_status new_status;
	bool busy; /* a request is in flight */
	void (*notice)(void *arg, const char *text);
	void (*done)(void *arg); /* called when the request succeeds or fails */
	void *arg;
};

/* Runs `line` if it is one of those commands. Returns false otherwise. */
bool chat_contacts_command(struct chat_contacts *contacts, uint64_t peer, const char *line);

/* Closes the REST client, if one was opened. */
void chat_contacts_close(struct chat_contacts *contacts);

/* Makes `account` a contact on the server, so that the limits on non-contacts stop applying
 * to it. A block stays in force. Prints any error, and returns an exit status. */
int contacts_accept_unless_blocked(const struct options *o, uint64_t account);

#endif
