/* Internal interface of quipuctl doctor. doctor.c collects the state of the nodes, and
 * the other doctor_*.c files analyze it. */
#ifndef QUIPU_TOOLS_QUIPUCTL_MONITORING_DOCTOR_H
#define QUIPU_TOOLS_QUIPUCTL_MONITORING_DOCTOR_H

#include "base/cluster/limits.h"
#include "base/os/addr.h"

#include <jansson.h>
#include <stdint.h>

enum doctor_check {
#define X(id, name, meaning, action) DOCTOR_##id,
#include "tools/quipuctl/monitoring/doctor.tbl"
#undef X
	DOCTOR_CHECKS
};

/* The most severe finding determines the exit status. */
enum doctor_severity { DOCTOR_OK, DOCTOR_WARN, DOCTOR_ERROR };

/* One node's responses to admin commands. A response is NULL if its command failed. */
struct doctor_node {
	const char *address; /* HOST:PORT, or the path of a socket */
	char error[256];     /* the connection error, or empty if the node was reachable */
	json_t *status, *nodes, *shards, *stats, *config, *certs, *scrub, *push, *media, *audit;
	json_t *workers;
	struct addr gateway; /* as invitations list it; the host is empty if they do not */
	int64_t skew_ms;     /* the node's clock minus the local clock, corrected for latency */
};

struct doctor {
	struct doctor_node node[NODE_ID_LIMIT];
	unsigned n;
	bool remote;	    /* the paths in the nodes' settings are not on this machine */
	bool node_gateways; /* the context shows that clients connect to the nodes directly */
	json_t *node_list;  /* one node's response to node-list, or NULL */
	json_t *findings;   /* array of {id, severity, location, detail, meaning, action} */
	enum doctor_severity worst;
};

/* The combined view of all queried nodes. A node is up if any of them reports it as up. */
struct doctor_membership {
	bool member[NODE_ID_LIMIT], up[NODE_ID_LIMIT];
	bool connected[NODE_ID_LIMIT]; /* to at least one other node */
	unsigned n_members, n_up;
};

/* An unreachable node is reported once, and skipped by all other checks. */
#define FOR_EACH_REACHABLE(d, nd)                                               \
	for (struct doctor_node *nd = (d)->node; nd < (d)->node + (d)->n; nd++) \
		if (!nd->error[0])

/* Return o[outer][name], or NULL or 0 if it is missing. */
const json_t *doctor_field(const json_t *o, const char *outer, const char *name);
uint64_t doctor_uint(const json_t *o, const char *outer, const char *name);

/* Return a setting of the node, or 0 or "" if the node has not reported it. */
uint64_t doctor_uint_setting(const struct doctor_node *nd, const char *name);
const char *doctor_text_setting(const struct doctor_node *nd, const char *name);

/* Records a finding. `location` names the affected node, socket or cluster. */
void doctor_report(struct doctor *d, enum doctor_check check, enum doctor_severity severity,
		   const char *location, const char *fmt, ...)
	__attribute__((format(printf, 5, 6)));

/* Format the location of a finding on any node or on a reachable one, and return `out`. */
const char *doctor_id_name(uint64_t id, char out[24]);
const char *doctor_node_name(const struct doctor_node *nd, char out[24]);

/* Returns true if the node has a role such as "push". */
bool doctor_has_role(const struct doctor_node *nd, const char *role);

/* Fills in `members`, and checks them. Called by doctor_run_checks(). */
void doctor_check_membership(struct doctor *d, struct doctor_membership *members);

/* Returns true if the node has peers, but is connected to none of them. */
bool doctor_is_isolated(const struct doctor_membership *members, const struct doctor_node *nd);

/* Check push notifications, media storage and checkpoints. Called by doctor_run_checks(). */
void doctor_check_push(struct doctor *d);
void doctor_check_media(struct doctor *d);
void doctor_check_tier(struct doctor *d);
void doctor_check_audit(struct doctor *d);

/* Checks the placement of the replicas. Called by doctor_run_checks(). */
void doctor_check_placement(struct doctor *d);

/* Prints what the loss of each rack would stop. */
void doctor_print_racks(const struct doctor *d);

/* Runs all checks on the collected responses. */
void doctor_run_checks(struct doctor *d);

#endif
