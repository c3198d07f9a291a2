/* Who may write to this account: whoever it has accepted or written to; strangers ask;
 * whoever is blocked is not heard.  The account's shard keeps it, for all its devices
 * (docs/reference/protocol.md, "People").  The profile has a copy of who is blocked, for lists that
 * are shown without a connection. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_CONTACTS_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_CONTACTS_H

#include "client/uv/rest.h"
#include "tools/quipu/app.h"

enum standing { STANDING_STRANGER, STANDING_ACCEPTED, STANDING_BLOCKED };

/* As the profile knows it. */
bool people_blocked(const struct profile *p, uint64_t account);
/* Ask the server who is blocked, and keep it in the profile. */
int people_learn(struct app *a);

/* In a chat: /accept [NAME], /block, /unblock. */
struct people {
	struct app *app;
	struct client_rest *rest; /* opened by the first command */
	struct request r;
	char path[40];
	uint64_t who;
	enum standing to;
	bool busy;
	void (*notice)(void *arg, const char *text);
	void (*done)(void *arg); /* the server has answered, or nobody has */
	void *arg;
};

/* False: the line is another command. */
bool people_command(struct people *p, uint64_t peer, const char *line);
void people_close(struct people *p);

/* Makes `account` a contact on the server, so that the limits on non-contacts stop applying
 * to it. A block stays in force. Prints any error, and returns an exit status. */
int people_accept_unless_blocked(const struct options *o, uint64_t account);

#endif
