/* JoinGroup, SyncGroup, Heartbeat and LeaveGroup: Kafka's classic rebalance protocol.
 *
 * In a rebalance, the coordinator holds each member's JoinGroup request until all members have
 * sent one, and then starts a new generation. The first member, the leader, receives everyone's
 * metadata and sends the assignments in its SyncGroup request. Metadata and assignments are opaque
 * here, so eager and cooperative (KIP-429) assignors work alike.
 *
 * A static member (KIP-345) that restarts takes over its assignment without a rebalance. */
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/rand.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "gateway/kafka/group/coordinator.h"
#include "gateway/kafka/quota.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define GROUP_MEMBERS_MAX KAFKA_TOPICS_MAX /* the assignments that a request can hold */
#define LEAVE_BATCH_VERSION 3 /* before this version, LeaveGroup has no error per member */

#define GROUP_SESSION_MIN_MS 1000
#define GROUP_TIMEOUT_MAX_MS 1800000 /* of sessions and rebalances */
#define GROUP_INITIAL_DELAY_MS 500   /* an empty group waits this long for more members */

#define MEMBER_ID_PREFIX_MAX 64 /* bytes of the client ID that start a member ID */

/* The states have the meaning that they have in Kafka. */
enum group_state {
	GROUP_EMPTY,
	GROUP_PREPARING,  /* waiting for each member's JoinGroup */
	GROUP_COMPLETING, /* waiting for the leader's SyncGroup */
	GROUP_STABLE,
};

struct group_member {
	struct list link; /* in kafka_group.members */
	struct kafka_group *group;
	char id[GROUP_STRING_SIZE];
	char instance_id[GROUP_STRING_SIZE]; /* empty unless the member is static */
	char client_id[GROUP_STRING_SIZE], client_host[64];
	struct buf protocols; /* each a name and metadata, as written by buf_lv() */
	struct buf assignment;
	uint32_t session_ms, rebalance_ms;
	uint64_t expires_ms;	       /* monotonic; suspended while a request waits */
	struct kafka_request *waiting; /* its JoinGroup or SyncGroup, or NULL */
	bool knows_id;		       /* a response has told the client its member ID */
};

struct kafka_group {
	const struct kafka_env *env;
	struct consumer_id id;
	enum group_state state;
	bool paused;
	struct list members; /* the first one is the leader */
	uint32_t n_members;
	size_t bytes;
	int32_t generation;
	char protocol_type[GROUP_STRING_SIZE], protocol[GROUP_STRING_SIZE];
	uint64_t not_before_ms, deadline_ms; /* bounds on the end of the current state */
};

struct join_request {
	struct kafka_str member_id, instance_id, protocol_type;
	int32_t session_ms, rebalance_ms;
	struct cursor protocols; /* in the form of group_member.protocols */
};

static uint64_t now_ms(const struct kafka_group *group)
{
	return clock_ms(group->env->clock);
}

static struct group_member *to_member(struct list *link)
{
	return container_of(link, struct group_member, link);
}

static struct group_member *leader_of(const struct kafka_group *group)
{
	return to_member(group->members.next);
}

/* Returns true if `s` can be stored in a C string of GROUP_STRING_SIZE. */
static bool is_storable(struct kafka_str s)
{
	return s.len < GROUP_STRING_SIZE && (!s.len || !memchr(s.p, 0, s.len));
}

static void store_string(char out[GROUP_STRING_SIZE], struct kafka_str s)
{
	snprintf(out, GROUP_STRING_SIZE, "%.*s", (int)s.len, s.len ? s.p : "");
}

/* Replaces a member's buffer. The copy has the exact size, so that group->bytes is accurate. */
static void store_bytes(struct kafka_group *group, struct buf *field, const void *p, size_t n)
{
	group->bytes = group->bytes - field->len + n;
	buf_release(field);
	if (n)
		*field = (struct buf){ .data = memcpy(xmalloc(n), p, n), .len = n, .cap = n };
}

/* ---- Protocols --------------------------------------------------------------------------- */

static struct kafka_str next_value(struct cursor *protocols)
{
	struct kafka_str value;

	value.p = (const char *)cursor_lv(protocols, SIZE_MAX, &value.len);
	return value;
}

static struct cursor protocols_of(const struct group_member *member)
{
	return cursor_of(member->protocols.data, member->protocols.len);
}

/* Returns true, and sets *metadata, if `name` is among the protocols. */
static bool find_protocol(struct cursor protocols, const char *name, struct kafka_str *metadata)
{
	while (cursor_left(&protocols)) {
		bool found = kafka_str_is(next_value(&protocols), name);

		*metadata = next_value(&protocols);
		if (found)
			return true;
	}
	*metadata = (struct kafka_str){ 0 };
	return false;
}

/* Finds the first of `protocols` that all members other than `except` support. */
static bool select_protocol(const struct kafka_group *group, struct cursor protocols,
			    const struct group_member *except, char name[GROUP_STRING_SIZE])
{
	while (cursor_left(&protocols)) {
		struct kafka_str metadata;
		bool common = true;

		store_string(name, next_value(&protocols));
		next_value(&protocols);
		LIST_FOREACH(l, &group->members)
			if (!except || to_member(l) != except)
				common &= find_protocol(protocols_of(to_member(l)), name,
							&metadata);
		if (common)
			return true;
	}
	return false;
}

static struct kafka_str metadata_of(const struct group_member *member)
{
	struct kafka_str metadata;

	find_protocol(protocols_of(member), member->group->protocol, &metadata);
	return metadata;
}

static struct kafka_str assignment_of(const struct group_member *member)
{
	/* A ConsumerProtocolAssignment of version 0 without topics or user data. */
	static const char no_partitions[2 + 4 + 4];

	if (member->group->paused)
		return (struct kafka_str){ no_partitions, sizeof no_partitions };
	return (struct kafka_str){ (char *)member->assignment.data, member->assignment.len };
}

static struct kafka_str instance_id_of(const struct group_member *member)
{
	return kafka_text(member->instance_id[0] ? member->instance_id : NULL);
}

/* ---- Responses --------------------------------------------------------------------------- */

static void fail_request(struct kafka_request *r, enum kafka_error error)
{
	if (r->api == &kafka_join_group_api) {
		r->res.join_group.error_code = error;
		r->res.join_group.generation_id = -1;
	} else {
		r->res.sync_group.error_code = error;
	}
	kafka_respond(r);
}

static void extend_session(struct group_member *member)
{
	member->expires_ms = now_ms(member->group) + member->session_ms;
}

/* Returns the member's waiting request, if any, for the caller to end. */
static struct kafka_request *take_waiting(struct group_member *member)
{
	struct kafka_request *r = member->waiting;

	member->waiting = NULL;
	if (r)
		extend_session(member);
	return r;
}

static void fail_waiting(struct group_member *member, enum kafka_error error)
{
	if (member->waiting)
		fail_request(take_waiting(member), error);
}

static void respond_joined(struct kafka_request *r, struct group_member *member,
			   const char *leader_id)
{
	const struct kafka_group *group = member->group;
	struct kafka_join_group_response *res = &r->res.join_group;

	member->knows_id = true;
	res->generation_id = group->generation;
	res->protocol_type = kafka_text(group->protocol_type);
	res->protocol_name = kafka_text(group->protocol);
	res->leader = kafka_text(leader_id);
	res->member_id = kafka_text(member->id);
	if (!strcmp(member->id, leader_id)) {
		struct kafka_joined_member *next = KAFKA_NEW(r, res->members, group->n_members);

		LIST_FOREACH(l, &group->members)
			*next++ = (struct kafka_joined_member){ kafka_text(to_member(l)->id),
								instance_id_of(to_member(l)),
								metadata_of(to_member(l)) };
	}
	kafka_respond(r);
}

static void respond_synced(struct kafka_request *r, const struct group_member *member)
{
	r->res.sync_group.protocol_type = kafka_text(member->group->protocol_type);
	r->res.sync_group.protocol_name = kafka_text(member->group->protocol);
	r->res.sync_group.assignment = assignment_of(member);
	kafka_respond(r);
}

const char *group_state_name(const struct kafka_group *group)
{
	static const char *const names[] = { [GROUP_EMPTY] = "Empty",
					     [GROUP_PREPARING] = "PreparingRebalance",
					     [GROUP_COMPLETING] = "CompletingRebalance",
					     [GROUP_STABLE] = "Stable" };

	return names[group ? group->state : GROUP_EMPTY];
}

void group_describe(struct kafka_request *r, const struct kafka_group *group,
		    struct kafka_described_group *out)
{
	struct kafka_described_member *next = KAFKA_NEW(r, out->members, group->n_members);

	if (group->state == GROUP_STABLE)
		out->protocol_name = kafka_text(group->protocol);
	LIST_FOREACH(l, &group->members) {
		const struct group_member *member = to_member(l);

		next->member_id = kafka_text(member->id);
		next->instance_id = instance_id_of(member);
		next->client_id = kafka_text(member->client_id);
		next->client_host = kafka_text(member->client_host);
		if (group->state == GROUP_STABLE) {
			next->metadata = metadata_of(member);
			next->assignment = assignment_of(member);
		}
		next++;
	}
}

/* ---- Members ----------------------------------------------------------------------------- */

static void free_member(struct group_member *member, enum kafka_error error)
{
	struct kafka_group *group = member->group;

	fail_waiting(member, error);
	store_bytes(group, &member->protocols, NULL, 0);
	store_bytes(group, &member->assignment, NULL, 0);
	group->bytes -= sizeof *member;
	if (!--group->n_members)
		group->state = GROUP_EMPTY;
	list_remove(&member->link);
	free(member);
}

struct kafka_group *group_new(const struct kafka_env *env, const struct consumer_id *id)
{
	struct kafka_group *group = xcalloc(1, sizeof *group);

	group->env = env;
	group->id = *id;
	list_init(&group->members);
	return group;
}

void group_free(struct kafka_group *group)
{
	LIST_FOREACH_SAFE(l, &group->members)
		free_member(to_member(l), KAFKA_NOT_COORDINATOR);
	free(group);
}

uint32_t group_member_count(const struct kafka_group *group)
{
	return group->n_members;
}

size_t group_bytes(const struct kafka_group *group)
{
	return group->bytes;
}

const char *group_protocol_type(const struct kafka_group *group)
{
	return group && group->n_members ? group->protocol_type : "consumer";
}

/* Finds a member by its instance ID if there is one, and otherwise by its member ID. */
static struct group_member *find_member(const struct kafka_group *group, struct kafka_str id,
					struct kafka_str instance_id)
{
	if (!group)
		return NULL;
	LIST_FOREACH(l, &group->members)
		if (instance_id.len ? kafka_str_is(instance_id, to_member(l)->instance_id) :
				      kafka_str_is(id, to_member(l)->id))
			return to_member(l);
	return NULL;
}

/* Checks the result of find_member(). A static member's ID changes when it is replaced. */
static enum kafka_error check_identity(const struct group_member *member, struct kafka_str id)
{
	if (!member)
		return KAFKA_UNKNOWN_MEMBER_ID;
	return kafka_str_is(id, member->id) ? KAFKA_NONE : KAFKA_FENCED_INSTANCE_ID;
}

/* Finds the sender in `group`, which may be NULL, checks its generation and extends its session.
 * Sets *member only if it returns KAFKA_NONE. */
static enum kafka_error check_member(struct kafka_group *group, const struct member_ref *ref,
				     struct group_member **member)
{
	struct group_member *found = find_member(group, ref->id, ref->instance_id);
	enum kafka_error error = check_identity(found, ref->id);

	if (error)
		return error;
	if (ref->generation != group->generation)
		return KAFKA_ILLEGAL_GENERATION;
	extend_session(found);
	*member = found;
	return KAFKA_NONE;
}

/* A consumer that assigns its own partitions commits with generation -1 to an empty group. */
enum kafka_error group_check_commit(struct kafka_group *group, const struct member_ref *ref)
{
	struct group_member *member;
	enum kafka_error error;

	if (!group)
		return KAFKA_UNKNOWN_MEMBER_ID;
	if (ref->generation < 0 && !group->n_members)
		return KAFKA_NONE;
	error = check_member(group, ref, &member);
	return !error && group->state == GROUP_COMPLETING ? KAFKA_REBALANCE_IN_PROGRESS : error;
}

/* A client that never learned its member ID will join as a new member, so the old one would only
 * delay the rebalance. */
static void cancel_waiting(struct kafka_request *r)
{
	struct group_member *member = r->arg;

	take_waiting(member);
	if (!member->knows_id)
		free_member(member, KAFKA_NONE);
}

static void hold_request(struct kafka_request *r, struct group_member *member)
{
	fail_waiting(member, KAFKA_REBALANCE_IN_PROGRESS);
	member->waiting = r;
	r->arg = member;
	r->cancel = cancel_waiting;
}

/* ---- Rebalances -------------------------------------------------------------------------- */

static void enter_phase(struct kafka_group *group, enum group_state state)
{
	uint64_t timeout_ms = 0;

	LIST_FOREACH(l, &group->members)
		timeout_ms = max_u64(timeout_ms, to_member(l)->rebalance_ms);
	group->state = state;
	group->deadline_ms = now_ms(group) + timeout_ms;
}

void group_rebalance(struct kafka_group *group)
{
	if (!group->n_members || group->state == GROUP_PREPARING)
		return;
	group->not_before_ms = group->state == GROUP_EMPTY ?
				       now_ms(group) + GROUP_INITIAL_DELAY_MS :
				       0;
	LIST_FOREACH(l, &group->members)
		fail_waiting(to_member(l), KAFKA_REBALANCE_IN_PROGRESS);
	enter_phase(group, GROUP_PREPARING);
}

void group_set_paused(struct kafka_group *group, bool paused)
{
	if (group->paused == paused)
		return;
	group->paused = paused;
	group_rebalance(group);
}

/* Starts the next generation if every member has joined. */
static void try_complete_join(struct kafka_group *group)
{
	if (group->state != GROUP_PREPARING || now_ms(group) < group->not_before_ms)
		return;
	LIST_FOREACH(l, &group->members)
		if (!to_member(l)->waiting)
			return;
	/* Each member was admitted only with a protocol that all the others support. */
	AN(select_protocol(group, protocols_of(leader_of(group)), NULL, group->protocol));
	group->generation = group->generation % INT32_MAX + 1;
	enter_phase(group, GROUP_COMPLETING);
	metric_add(M_KAFKA_REBALANCES, 1);
	log_event(LOG_INFO, "group_rebalanced", "auditor=%s group=%s generation=%d members=%u",
		  group->id.auditor, log_quote(group->id.name), group->generation,
		  group->n_members);
	LIST_FOREACH(l, &group->members) {
		struct group_member *member = to_member(l);

		store_bytes(group, &member->assignment, NULL, 0);
		respond_joined(take_waiting(member), member, leader_of(group)->id);
	}
}

void group_check_timeouts(struct kafka_group *group)
{
	uint64_t now = now_ms(group);
	bool overdue = group->state != GROUP_STABLE && now >= group->deadline_ms;
	uint32_t before = group->n_members;

	LIST_FOREACH_SAFE(l, &group->members)
		if (!to_member(l)->waiting && (overdue || now >= to_member(l)->expires_ms))
			free_member(to_member(l), KAFKA_NONE);
	if (group->n_members != before)
		group_rebalance(group);
	try_complete_join(group);
}

/* ---- JoinGroup --------------------------------------------------------------------------- */

static bool is_join_storable(const struct kafka_join_group_request *req)
{
	for (int32_t i = 0; i < req->protocols.n; i++)
		if (!is_storable(req->protocols.items[i].name))
			return false;
	return is_storable(req->instance_id) && is_storable(req->protocol_type);
}

/* `member` is NULL for a new member. */
static enum kafka_error check_join(const struct kafka_group *group,
				   const struct group_member *member,
				   const struct join_request *join)
{
	size_t needed = sizeof *member + cursor_left(&join->protocols);
	size_t held = member ? sizeof *member + member->protocols.len : 0;
	enum kafka_error error = join->member_id.len ? check_identity(member, join->member_id) :
						       KAFKA_NONE;
	char protocol[GROUP_STRING_SIZE];

	if (error)
		return error;
	if (!join->protocol_type.len ||
	    (group->n_members && !kafka_str_is(join->protocol_type, group->protocol_type)) ||
	    !select_protocol(group, join->protocols, member, protocol))
		return KAFKA_INCONSISTENT_GROUP_PROTOCOL;
	if ((!member && group->n_members == GROUP_MEMBERS_MAX) ||
	    (needed > held &&
	     !group_has_room(group->env->groups, group->id.auditor, needed - held)))
		return KAFKA_GROUP_MAX_SIZE_REACHED;
	return KAFKA_NONE;
}

static struct group_member *add_member(struct kafka_group *group, const struct join_request *join)
{
	struct group_member *member = xcalloc(1, sizeof *member);

	member->group = group;
	store_string(member->instance_id, join->instance_id);
	store_string(group->protocol_type, join->protocol_type);
	list_append(&group->members, &member->link);
	group->n_members++;
	group->bytes += sizeof *member;
	return member;
}

/* The random part keeps the IDs of different coordinators apart. */
static void assign_member_id(struct group_member *member, const struct kafka_request *r)
{
	uint8_t random[16];
	char hex[2 * sizeof random + 1];

	rand_fill(r->env->rand, random, sizeof random);
	hex_encode(hex, random, sizeof random);
	store_string(member->client_id, r->client_id);
	snprintf(member->client_host, sizeof member->client_host, "/%s", r->client_host);
	snprintf(member->id, sizeof member->id, "%.*s-%s",
		 strlen(member->client_id) <= MEMBER_ID_PREFIX_MAX ? MEMBER_ID_PREFIX_MAX : 0,
		 member->client_id, hex);
}

/* Returns true if an existing member can rejoin the current generation. */
static bool keeps_generation(const struct group_member *member, const struct join_request *join)
{
	const struct kafka_group *group = member->group;
	struct kafka_str metadata;

	if (!join->member_id.len) /* a static member has restarted */
		return group->state == GROUP_STABLE &&
		       find_protocol(join->protocols, group->protocol, &metadata);
	if (member->protocols.len != cursor_left(&join->protocols) ||
	    memcmp(member->protocols.data, join->protocols.p, member->protocols.len) != 0)
		return false;
	/* The member missed the response. The leader of a stable group asks for a rebalance. */
	return group->state == GROUP_COMPLETING ||
	       (group->state == GROUP_STABLE && member != leader_of(group));
}

static void admit_member(struct kafka_request *r, struct kafka_group *group,
			 struct group_member *member, const struct join_request *join)
{
	bool keeps = member && keeps_generation(member, join);
	char leader_id[GROUP_STRING_SIZE];

	if (!member)
		member = add_member(group, join);
	/* A leader that has restarted is told its former ID, so that it assigns nothing. */
	memcpy(leader_id, leader_of(group)->id, sizeof leader_id);
	if (!join->member_id.len) {
		fail_waiting(member, KAFKA_FENCED_INSTANCE_ID);
		assign_member_id(member, r);
	}
	store_bytes(group, &member->protocols, join->protocols.p, cursor_left(&join->protocols));
	member->session_ms = (uint32_t)join->session_ms;
	member->rebalance_ms = join->rebalance_ms < GROUP_SESSION_MIN_MS ?
				       member->session_ms :
				       (uint32_t)min_u64((uint64_t)join->rebalance_ms,
							 GROUP_TIMEOUT_MAX_MS);
	extend_session(member);
	if (keeps) {
		respond_joined(r, member, leader_id);
		return;
	}
	group_rebalance(group);
	hold_request(r, member);
	try_complete_join(group);
}

static void join_loaded_group(struct kafka_request *r, struct kafka_group *group)
{
	const struct kafka_join_group_request *req = &r->req.join_group;
	struct group_member *member = find_member(group, req->member_id, req->instance_id);
	struct buf protocols = BUF_INIT;
	struct join_request join;
	enum kafka_error error;

	for (int32_t i = 0; i < req->protocols.n; i++) {
		const struct kafka_join_protocol *protocol = &req->protocols.items[i];

		buf_lv(&protocols, protocol->name.p, protocol->name.len);
		buf_lv(&protocols, protocol->metadata.p, protocol->metadata.len);
	}
	join = (struct join_request){ .member_id = req->member_id,
				      .instance_id = req->instance_id,
				      .protocol_type = req->protocol_type,
				      .session_ms = req->session_timeout_ms,
				      .rebalance_ms = req->rebalance_timeout_ms,
				      .protocols = cursor_of(protocols.data, protocols.len) };
	error = check_join(group, member, &join);
	if (error)
		fail_request(r, error);
	else
		admit_member(r, group, member, &join);
	buf_release(&protocols);
}

void kafka_join_group(struct kafka_request *r)
{
	const struct kafka_join_group_request *req = &r->req.join_group;
	struct kafka_group *group;
	struct consumer_id id;
	enum kafka_error error;

	/* Joining and later leaving each change the replicated number of members. */
	kafka_charge(r, (size_t)2 * KAFKA_COST_WRITE);
	error = group_find(r, req->group_id, &id, &group);
	if (!error && !is_join_storable(req))
		error = KAFKA_INVALID_REQUEST;
	if (!error && (req->session_timeout_ms < GROUP_SESSION_MIN_MS ||
		       req->session_timeout_ms > GROUP_TIMEOUT_MAX_MS))
		error = KAFKA_INVALID_SESSION_TIMEOUT;
	if (!error && !group)
		error = req->member_id.len ? KAFKA_UNKNOWN_MEMBER_ID :
					     group_load(r, &id, kafka_join_group);
	if (error)
		fail_request(r, error);
	else if (group)
		join_loaded_group(r, group);
}

/* ---- SyncGroup, Heartbeat and LeaveGroup ------------------------------------------------- */

/* Finds the sender of a SyncGroup or Heartbeat request, which must not need to rejoin. */
static enum kafka_error find_sender(struct kafka_request *r, struct kafka_str name,
				    const struct member_ref *ref, struct group_member **member)
{
	struct kafka_group *group;
	struct consumer_id id;
	enum kafka_error error = group_find(r, name, &id, &group);

	if (!error)
		error = check_member(group, ref, member);
	return !error && group->state == GROUP_PREPARING ? KAFKA_REBALANCE_IN_PROGRESS : error;
}

static void complete_sync(struct kafka_group *group, struct kafka_assignment_array assignments)
{
	for (int32_t i = 0; i < assignments.n; i++) {
		struct group_member *member = find_member(group, assignments.items[i].member_id,
							  (struct kafka_str){ 0 });
		struct kafka_str assignment = assignments.items[i].assignment;

		if (member)
			store_bytes(group, &member->assignment, assignment.p, assignment.len);
	}
	group->state = GROUP_STABLE;
	LIST_FOREACH(l, &group->members)
		if (to_member(l)->waiting)
			respond_synced(take_waiting(to_member(l)), to_member(l));
}

/* A request need not name the protocol (KIP-559). */
static bool expects_other_protocol(const struct kafka_sync_group_request *req,
				   const struct kafka_group *group)
{
	return (req->protocol_type.p && !kafka_str_is(req->protocol_type, group->protocol_type)) ||
	       (req->protocol_name.p && !kafka_str_is(req->protocol_name, group->protocol));
}

void kafka_sync_group(struct kafka_request *r)
{
	const struct kafka_sync_group_request *req = &r->req.sync_group;
	struct member_ref ref = { req->generation_id, req->member_id, req->instance_id };
	struct group_member *member = NULL;
	enum kafka_error error = find_sender(r, req->group_id, &ref, &member);
	size_t bytes = 0;

	for (int32_t i = 0; i < req->assignments.n; i++)
		bytes += req->assignments.items[i].assignment.len;
	if (error) {
		fail_request(r, error);
	} else if (expects_other_protocol(req, member->group)) {
		fail_request(r, KAFKA_INCONSISTENT_GROUP_PROTOCOL);
	} else if (member->group->state == GROUP_STABLE) {
		respond_synced(r, member);
	} else if (!group_has_room(r->env->groups, member->group->id.auditor, bytes)) {
		fail_request(r, KAFKA_GROUP_MAX_SIZE_REACHED);
	} else {
		hold_request(r, member);
		if (member == leader_of(member->group))
			complete_sync(member->group, req->assignments);
	}
}

void kafka_heartbeat(struct kafka_request *r)
{
	const struct kafka_heartbeat_request *req = &r->req.heartbeat;
	struct member_ref ref = { req->generation_id, req->member_id, req->instance_id };
	struct group_member *member;

	r->res.heartbeat.error_code = find_sender(r, req->group_id, &ref, &member);
	kafka_respond(r);
}

/* An administrator may remove a static member by its instance ID alone. */
static enum kafka_error remove_member(struct kafka_group *group, struct kafka_str id,
				      struct kafka_str instance_id)
{
	struct group_member *member = find_member(group, id, instance_id);
	enum kafka_error error = member && !id.len ? KAFKA_NONE : check_identity(member, id);

	if (error)
		return error;
	group_rebalance(group);
	free_member(member, KAFKA_UNKNOWN_MEMBER_ID);
	return KAFKA_NONE;
}

void kafka_leave_group(struct kafka_request *r)
{
	const struct kafka_leave_group_request *req = &r->req.leave_group;
	struct kafka_leave_group_response *res = &r->res.leave_group;
	struct kafka_group *group;
	struct consumer_id id;

	res->error_code = group_find(r, req->group_id, &id, &group);
	KAFKA_NEW(r, res->members, res->error_code ? 0 : req->members.n);
	for (int32_t i = 0; i < res->members.n; i++) {
		struct kafka_left_member *left = &res->members.items[i];

		kafka_charge(r, KAFKA_COST_STEP);
		left->member_id = req->members.items[i].member_id;
		left->instance_id = req->members.items[i].instance_id;
		left->error_code = remove_member(group, left->member_id, left->instance_id);
		if (r->version < LEAVE_BATCH_VERSION)
			res->error_code = left->error_code;
	}
	kafka_respond(r);
}
