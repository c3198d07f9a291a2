/* The admin commands. Their handlers are in cluster/ and services/. */
#ifndef QUIPU_GATEWAY_ADMIN_COMMANDS_H
#define QUIPU_GATEWAY_ADMIN_COMMANDS_H

#include "gateway/admin/request.h"

/* Determines how operator_log.c records a command. */
enum admin_command_kind {
	/* Runs only after its record has been committed. This is the default. */
	ADMIN_CHANGE,
	/* Must work while shard 0 has no quorum or no disk space, and therefore also runs if its
	 * record cannot be committed promptly. */
	ADMIN_REPAIR,
	/* Is not recorded, because it changes no data and grants no access. */
	ADMIN_READ,
};

struct admin_command {
	const char *name;
	void (*run)(struct admin_req *r);
	enum admin_command_kind kind;
	/* Optional: a request field, such as "dry_run", that makes it an ADMIN_READ if true. */
	const char *read_flag;
	/* Viewers may run it. Set this only for an ADMIN_READ that starts no background work,
	 * and whose response has no secret and no data about an individual user. */
	bool viewer;
	/* Optional: a request field that allows the command to viewers if it is true. */
	const char *viewer_flag;
	/* Optional: adds fields to the request before it is recorded. */
	void (*prepare)(struct admin_req *r);
};

#define COMMAND(name, handler, ...) void handler(struct admin_req *r);
#include "gateway/admin/commands.tbl"
#undef COMMAND

/* Prepares account-add, so that its record contains the ID even if the request has none. */
void admin_choose_account_id(struct admin_req *r);

/* Runs the handler that the request's "command" field names. */
void admin_dispatch(struct admin_req *r);

#endif
