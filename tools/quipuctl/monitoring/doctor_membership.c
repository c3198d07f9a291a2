/* The checks of quipuctl doctor for the members of the cluster: whether they are up, connected to
 * each other and healthy, and whether their disks have the cluster's history. */
#include "tools/quipuctl/common/ctl.h"
#include "tools/quipuctl/monitoring/doctor.h"

#include <inttypes.h>
#include <string.h>

#define REVERTED_REPORT_S 3600
#define HUNG_WRITE_MS 5000

/* Returns 0 if the node has reported no valid ID. */
static uint64_t node_id_of(const struct doctor_node *nd)
{
	uint64_t id = ctl_uint(nd->status, "id");

	return id < NODE_ID_LIMIT ? id : 0;
}

static void merge_membership(struct doctor *d, struct doctor_membership *members)
{
	memset(members, 0, sizeof *members);
	FOR_EACH_REACHABLE(d, nd) {
		json_t *n;
		size_t i;

		json_array_foreach(json_object_get(nd->nodes, "nodes"), i, n) {
			uint64_t id = ctl_uint(n, "id");

			if (id == 0 || id >= NODE_ID_LIMIT)
				continue;
			members->n_members += !members->member[id];
			members->member[id] = true;
			if (!json_is_true(json_object_get(n, "up")) &&
			    strcmp(ctl_string(n, "link"), "cut") != 0)
				continue;
			members->n_up += !members->up[id];
			members->up[id] = true;
			if (id != node_id_of(nd))
				members->connected[id] = members->connected[node_id_of(nd)] = true;
		}
	}
}

static bool awaits_first_start(const struct doctor *d, uint64_t id)
{
	const json_t *row;
	size_t i;

	json_array_foreach(json_object_get(d->node_list, "nodes"), i, row)
		if (ctl_uint(row, "id") == id)
			return !*ctl_string(row, "disk") && !ctl_uint(row, "replicas");
	return false;
}

/* Reports the missing connections between running nodes. A rejected disk has its own finding. */
static void check_partitions(struct doctor *d, const struct doctor_membership *members)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		json_t *n;
		size_t i;

		if (!members->connected[node_id_of(nd)]) {
			if (members->n_up > 1 && members->up[node_id_of(nd)] &&
			    !doctor_uint(nd->status, "disk_rejected", "by"))
				doctor_report(d, DOCTOR_PARTITION, DOCTOR_ERROR,
					      doctor_node_name(nd, name),
					      "it is running, but is connected to no other node");
			continue;
		}
		json_array_foreach(json_object_get(nd->nodes, "nodes"), i, n) {
			uint64_t id = ctl_uint(n, "id");

			if (id < NODE_ID_LIMIT && members->connected[id] &&
			    !json_is_true(json_object_get(n, "up")))
				doctor_report(d, DOCTOR_PARTITION, DOCTOR_WARN,
					      doctor_node_name(nd, name),
					      "not connected to node %" PRIu64
					      ", although other nodes are",
					      id);
		}
	}
}

static void check_restores_agree(struct doctor *d)
{
	const struct doctor_node *first = NULL;
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const char *id = ctl_string(nd->status, "restore_id");

		if (*id && !first)
			first = nd;
		if (*id && strcmp(id, ctl_string(first->status, "restore_id")) != 0)
			doctor_report(d, DOCTOR_RESTORE, DOCTOR_ERROR, doctor_node_name(nd, name),
				      "its restore ID is %s, but that of node %" PRIu64 " is %s",
				      id, ctl_uint(first->status, "id"),
				      ctl_string(first->status, "restore_id"));
	}
}

static void check_nodes(struct doctor *d, const struct doctor_membership *members)
{
	char name[24];
	unsigned i;

	for (i = 0; i < d->n; i++)
		if (d->node[i].error[0])
			doctor_report(d, DOCTOR_UNREACHABLE, DOCTOR_ERROR, d->node[i].address, "%s",
				      d->node[i].error);
	for (i = 1; i < NODE_ID_LIMIT; i++) {
		if (!members->member[i] || members->up[i])
			continue;
		if (awaits_first_start(d, i))
			doctor_report(d, DOCTOR_NOT_STARTED, DOCTOR_WARN, doctor_id_name(i, name),
				      "it has never connected");
		else
			doctor_report(d, DOCTOR_NODE_DOWN, DOCTOR_ERROR, doctor_id_name(i, name),
				      "no node has a connection to it");
	}
	if (members->n_members && members->n_up <= members->n_members / 2)
		doctor_report(d, DOCTOR_NO_QUORUM, DOCTOR_ERROR, "cluster", "%u of %u nodes are up",
			      members->n_up, members->n_members);
}

/* `n` is the entry for node `id` in some node's list. Returns true if there is a finding. */
static bool check_node_health(struct doctor *d, const json_t *n, uint64_t id, bool is_up)
{
	const char *cause = json_string_value(json_object_get(n, "health"));
	char name[24];

	doctor_id_name(id, name);
	if (json_object_get(n, "duplicate"))
		doctor_report(d, DOCTOR_DUPLICATE, DOCTOR_ERROR, name, "a second process is at %s",
			      ctl_string(n, "duplicate"));
	else if (!is_up && json_is_true(json_object_get(n, "stuck")))
		doctor_report(
			d, DOCTOR_DEGRADED, DOCTOR_ERROR, name,
			"stuck: the process stopped responding while its host was reachable; "
			"a thread is blocked, as by a hung disk, or the process is suspended");
	else if (cause && !strcmp(cause, "network"))
		doctor_report(d, DOCTOR_DEGRADED, DOCTOR_ERROR, name,
			      "network: most of its peer connections are lossy, slow or flapping");
	else if (cause && strcmp(cause, "ok") != 0)
		doctor_report(d, DOCTOR_DEGRADED, DOCTOR_ERROR, name,
			      "%s: its latest delay is %" PRIu64 " ms", cause,
			      doctor_uint(n, "delay_ms", cause));
	else if (doctor_uint(n, "delay_ms", "disk-write") > HUNG_WRITE_MS)
		doctor_report(d, DOCTOR_FSYNC, DOCTOR_ERROR, name,
			      "a journal write takes %" PRIu64 " ms or more",
			      doctor_uint(n, "delay_ms", "disk-write"));
	else
		return false;
	return true;
}

/* Peers report on a node too, because a degraded node may not respond itself. */
static void check_health(struct doctor *d, const struct doctor_membership *members)
{
	bool reported[NODE_ID_LIMIT] = { false };
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		json_t *n;
		size_t i;

		if (ctl_uint(nd->status, "stuck_loops"))
			doctor_report(d, DOCTOR_DEGRADED, DOCTOR_ERROR, doctor_node_name(nd, name),
				      "stuck: a gateway loop has not run for seconds");
		json_array_foreach(json_object_get(nd->nodes, "nodes"), i, n) {
			uint64_t id = ctl_uint(n, "id");

			if (id >= NODE_ID_LIMIT)
				continue;
			if (!reported[id])
				reported[id] = check_node_health(d, n, id, members->up[id]);
			if ((id > ctl_uint(nd->status, "id") || d->n == 1) &&
			    !strcmp(ctl_string(n, "link"), "lossy"))
				doctor_report(d, DOCTOR_LINK, DOCTOR_WARN,
					      doctor_node_name(nd, name),
					      "the link to node %" PRIu64, id);
		}
	}
}

/* Reports each node with a rejected disk once, preferring its own report to that of a peer. */
static void check_rejected_disks(struct doctor *d)
{
	bool reported[NODE_ID_LIMIT] = { false };
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const char *reason =
			json_string_value(doctor_field(nd->status, "disk_rejected", "reason"));
		uint64_t id = ctl_uint(nd->status, "id");

		if (!doctor_uint(nd->status, "disk_rejected", "by"))
			continue;
		if (id < NODE_ID_LIMIT)
			reported[id] = true;
		doctor_report(d, DOCTOR_DISK_REJECTED, DOCTOR_ERROR, doctor_node_name(nd, name),
			      "%s", reason ? reason : "?");
	}
	FOR_EACH_REACHABLE(d, nd) {
		json_t *id;
		size_t i;

		json_array_foreach(doctor_field(nd->status, "disk_rejected", "peers"), i, id) {
			uint64_t peer = (uint64_t)json_integer_value(id);

			if (peer == 0 || peer >= NODE_ID_LIMIT || reported[peer])
				continue;
			reported[peer] = true;
			doctor_report(
				d, DOCTOR_DISK_REJECTED, DOCTOR_ERROR, doctor_id_name(peer, name),
				"node %" PRIu64 " rejects its disk ID", ctl_uint(nd->status, "id"));
		}
	}
}

static void check_reversions(struct doctor *d)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const json_t *r = json_object_get(nd->status, "reverted");

		if (r && ctl_uint(r, "age_s") < REVERTED_REPORT_S)
			doctor_report(d, DOCTOR_REVERTED,
				      ctl_uint(r, "kept") ? DOCTOR_ERROR : DOCTOR_WARN,
				      doctor_node_name(nd, name),
				      "detected by node %" PRIu64 "; %" PRIu64
				      " replicas had already rejoined",
				      ctl_uint(r, "by"), ctl_uint(r, "kept"));
		if (json_is_true(json_object_get(nd->status, "conflict_undecided")))
			doctor_report(d, DOCTOR_DISPUTED, DOCTOR_ERROR, doctor_node_name(nd, name),
				      "a peer's replica has another history");
		if (json_is_true(json_object_get(nd->status, "conflicts")))
			doctor_report(
				d, DOCTOR_CONFLICT, DOCTOR_ERROR, doctor_node_name(nd, name),
				"the records are kept in %s/conflicts, and the node attests no "
				"erasure until they are deleted",
				doctor_text_setting(nd, "node.data"));
	}
}

static void check_recovered(struct doctor *d)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const json_t *r = json_object_get(nd->status, "recovered");

		if (r && !json_is_true(json_object_get(r, "acknowledged")))
			doctor_report(
				d, DOCTOR_RECOVERED, DOCTOR_WARN, doctor_node_name(nd, name),
				"%" PRIu64
				" shards were recovered without nodes %s (cluster epoch %" PRIu64
				")",
				ctl_uint(r, "shards"), ctl_string(r, "dead"), ctl_uint(r, "epoch"));
	}
}

bool doctor_is_isolated(const struct doctor_membership *members, const struct doctor_node *nd)
{
	return members->n_members > 1 && !members->connected[node_id_of(nd)];
}

void doctor_check_membership(struct doctor *d, struct doctor_membership *members)
{
	merge_membership(d, members);
	check_restores_agree(d);
	check_nodes(d, members);
	check_partitions(d, members);
	check_health(d, members);
	check_rejected_disks(d);
	check_reversions(d);
	check_recovered(d);
}
