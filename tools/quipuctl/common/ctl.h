/* State and helpers shared by the commands of quipuctl. */
#ifndef QUIPU_TOOLS_QUIPUCTL_COMMON_CTL_H
#define QUIPU_TOOLS_QUIPUCTL_COMMON_CTL_H

#include "base/cluster/limits.h"
#include "base/cluster/node_set.h"
#include "base/err.h"
#include "base/os/addr.h"
#include "tools/lib/admin_cluster.h"
#include "tools/lib/cli.h"

#include <jansson.h>
#include <stdint.h>

/* Exit statuses. */
enum {
	CTL_OK = 0,
	CTL_FAILED = 1, /* the node rejected the request, or a file is invalid */
	CTL_USAGE = CLI_EXIT_USAGE,
	CTL_UNREACHABLE = 3, /* cannot connect, or the connection was lost */
	CTL_WARNINGS = 4,    /* a check produced warnings but no errors */
	CTL_ERRORS = 5,
};

#define CTL_GATEWAYS_MAX 8

/* The parsed command line and the connections to the nodes. */
struct ctl {
	const char *command; /* its name, such as "node add" */
	char **args;	     /* arguments after the command's name */
	int n_args;
	char *sockets[NODE_ID_MAX]; /* admin socket paths, from --data and --socket */
	unsigned n_sockets;
	bool default_socket;	      /* no option, variable or context selected a node */
	bool socket_given;	      /* `sockets` comes from the command line */
	json_t *context;	      /* the selected context (context_store.h), or NULL */
	struct admin_cluster cluster; /* use ctl_cluster() */
	bool discovered;
	bool reached;	    /* a request has succeeded, so the address and credentials are valid */
	bool may_fail_over; /* another node may replace `target` if that is unreachable */
	struct admin_node *target; /* receives the requests; NULL until the first one selects it */

	/* The options that are not private to one module, documented in main.c. */
	const char *context_name, *reason; /* NULL if absent */
	uint32_t node_id;		   /* 0 if absent */
	bool json, dry_run, wait;
};

/* Determines the sockets or the context to use, without connecting. Returns CTL_OK, or prints the
 * error and returns its exit status. */
int ctl_select_cluster(struct ctl *c, bool use_contexts);

/* Returns all nodes: the given sockets, the node that --node names, or the nodes of the context's
 * cluster, including unreachable ones. With a context, the first call discovers them, and
 * replaces obsolete addresses in the saved context. */
struct admin_cluster *ctl_cluster(struct ctl *c);

/* Closes the connections and frees the context. Calls ctl_cluster() first if the command has had to
 * skip an address. */
void ctl_release_cluster(struct ctl *c);

/* Directs further requests to a node of the context. Fails like ctl_select_cluster(). */
int ctl_select_node(struct ctl *c, uint64_t id);

/* Returns true if invitations list the nodes' own gateways by default, and false if the context
 * names all gateways, such as a load balancer. */
bool ctl_uses_node_gateways(const struct ctl *c);

/* Finds the address of a node's gateway in its response to "status". A remote node that listens on
 * all interfaces is reached under the same host name as its admin port. Returns false if the node
 * has no gateway. */
bool ctl_locate_gateway(const struct admin_node *node, const json_t *status, struct addr *out);

/* Prints node->error and returns its exit status. */
int ctl_fail_node(const struct ctl *c, const struct admin_node *node);

/* Returns a new request object for an admin command. Every function below that has a `request`
 * parameter takes ownership of it. */
json_t *ctl_request(const char *command);

/* Adds what the node cannot verify, but records with an operator's action: the command, $SUDO_USER
 * and --reason. Returns `request`. The functions below call it. */
json_t *ctl_add_claims(const struct ctl *c, json_t *request);

/* Sends a request and waits for the response, which the caller must release. Returns CTL_OK, or
 * prints the error and returns its exit status. */
int ctl_call(struct ctl *c, json_t *request, json_t **response);

/* Like ctl_call(), but prints nothing and reports errors as admin_client_call() does. */
int ctl_try_call(struct ctl *c, json_t *request, json_t **response, char name[ADMIN_NAME_MAX],
		 struct err *e);

/* Returns true for the name of an error that may end by itself, such as a missing leader. */
bool ctl_is_transient(const char *name);

/* How long a command that waits for the cluster retries one request. */
#define CTL_WAIT_RETRY_MS 120000

/* Like ctl_call() for an idempotent request, but outlasts elections and restarts. For retry_ms, it
 * retries after transient errors and, once a request has succeeded, after connection failures.
 * `response` may be NULL. */
int ctl_call_retrying(struct ctl *c, uint64_t retry_ms, json_t *request, json_t **response);

/* Like ctl_call_retrying(), but reports the final error as ctl_try_call() does. */
int ctl_try_call_retrying(struct ctl *c, uint64_t retry_ms, json_t *request, json_t **response,
			  char name[ADMIN_NAME_MAX], struct err *e);

/* Sleeps for the interval between two polls or attempts. */
void ctl_poll_delay(void);

/* Sends a request and prints `text` on success, or the response with --json.
 * Returns the exit status. */
int ctl_execute(struct ctl *c, json_t *request, const char *text);

/* Like ctl_execute(), but calls `show` to print the response. */
int ctl_show(struct ctl *c, json_t *request, void (*show)(const json_t *o));

/* Prints an error and returns its exit status. `rv` is the error code, and `name` is the error
 * name from the node's response, or "" if there was none. */
int ctl_fail(const struct ctl *c, int rv, const char *name, const struct err *e);

/* Prints an error that did not come from a node, and returns CTL_FAILED. `name` identifies it in
 * the output of --json. */
int ctl_fail_locally(const struct ctl *c, const char *name, const struct err *e);

/* Call this before creating files in the data directory `path`. Returns ERR_INVALID if the process
 * runs as root and the directory belongs to another user, and otherwise 0. */
int ctl_check_data_owner(const char *path, struct err *e);

/* Deletes a directory and its contents, as far as possible. Follows no symbolic link. */
void ctl_remove_tree(const char *path);

/* Prints `o` as one line of JSON, releases it and returns CTL_OK. */
int ctl_print_json(json_t *o);

/* Makes ctl_print_json() add the field "node_id" from now on. */
void ctl_label_json(uint64_t node_id);

/* Sets *id to the account that an argument names by its ID, or by the phone number that it has now.
 * Returns like ctl_call(). */
int ctl_find_account(struct ctl *c, const char *s, uint64_t *id);

/* These parse an argument. On failure they print a usage error and return false. */
bool ctl_parse_account(const char *s, uint64_t *id);
bool ctl_parse_number(const char *name, const char *s, uint64_t min, uint64_t max, uint64_t *v);
bool ctl_parse_nodes(const char *name, const char *s, struct node_set *set); /* such as "1,3" */

/* Returns a new JSON string with the account ID as 16 hexadecimal digits. */
json_t *ctl_account_json(uint64_t account);

/* Returns a new JSON array of n strings, or NULL if one of them is not valid UTF-8. */
json_t *ctl_string_array(const char *const *strings, unsigned n);

/* These return a field of `o`, or 0 or "" if the field is missing or has another type. */
uint64_t ctl_uint(const json_t *o, const char *name);
const char *ctl_string(const json_t *o, const char *name);

/* Returns a request for an access token. A ttl_s of 0 selects the server's default. */
json_t *ctl_token_request(uint64_t account, uint64_t device, uint64_t ttl_s);

#endif
