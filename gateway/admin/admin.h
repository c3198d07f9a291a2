/* The operators' door: a unix stream socket DATA/admin.sock (mode 0600).  One
 * request per line, a JSON object with "verb"; one JSON object per line as the
 * answer, in the order of the requests of a connection:
 *
 *	{"ok":true, ...}
 *	{"ok":false, "error":"NAME", "detail":"sentence"}      disk-full: and "retry_ms"
 *
 * Ids of accounts are strings of 16 hex digits, numbers are JSON numbers.  A line
 * is at most ADMIN_LINE_MAX bytes; one that is longer, not JSON or not known gets
 * error "bad-request" and, when it is too long, the connection ends.
 *
 *   verb             members            answer's members besides ok
 *   status           -                  id, version, uptime_s, now_ms, ready, draining,
 *                                       shards, led, faulty, calls, subs,
 *                                       sessions, http, sends_open, listen,
 *                                       disk {level, free_bytes, size_bytes},
 *                                       journal {...}
 *   nodes            -                  nodes [{id, self, up, disk}]
 *   shards           [shard]            shards [{shard, role, term, leader,
 *                                       commit, applied, last, durable,
 *                                       records, root, digest, subs, faulty,
 *                                       why, voters [{id, match}]}]
 *   leaders          -                  leaders [{shard, leader}], 0 = unknown
 *   account-add      [id]               id
 *   device-add       account            account, device, epoch
 *   device-remove    account, device    account, device
 *   account-protect  account, device    -        turns on the rules for non-contacts
 *   account          account            account, shard, end, oldest, n_devices,
 *                                       devices [numbers]
 *   account-erase    account            -        for good: devices removed, inbox
 *                                                destroyed
 *   account-hold     account, on        -        nothing of it goes while on
 *   backup           -                  cluster, cluster_id, shards, level, epoch,
 *                                       nodes [ids]
 *   backup-mark      shard              index, clock: what is acknowledged is in it
 *   backup-shard     shard, index       ready false: ask again soon; or manifest
 *                                       (base64url), incarnation: of the folder
 *                                       whose files stay for 30 s from here
 *   backup-end       shard              -
 *   clock            -                  system_ms, cluster_ms, expiry_ms, skew_ms, source,
 *                                       suspended, reason; also in status, as "clock"
 *   clock-accept     -                  the same, after accepting the system clock
 *   feature          -                  level, max, possible, auto, epoch,
 *                                       nodes [{id, max, lacking}]; max 0: not heard
 *   feature-raise    level              level    in force now; it never falls
 *   media            -                  shards, failed (of those that this node leads),
 *                                       objects, bytes, level, free_bytes, size_bytes,
 *                                       open, collector {runs, passes, ended_s, names,
 *                                       suspects, due, lost}, bucket {name, prefix,
 *                                       server, calls, requests, failed, again, down_s,
 *                                       why} where there is one
 *   media-gc         -                  collector: what it had done; it begins now
 *   media-verify     [bytes]            shards, failed, objects, bytes, seen, missing,
 *                                       damaged, bad [names]; bytes: true: all are read
 *   retention        -                  enabled, shards [{shard, leader, oldest,
 *                                       records, segments, bytes, content, live,
 *                                       held, doomed, waiting, freed, ttl_s}]
 *   retention-ttl    seconds            -        of records without their own
 *   push-status      -                  carriers [names]; of this node's leaders:
 *                                       waiting, flying (devices), lag_ms; shards
 *                                       [{shard, mark, end, late, dead}]
 *   push-dead        -                  dead [{shard, account, device, n, since_ms,
 *                                       at_ms, tries, why}]: devices that were given
 *                                       up, at most 1000
 *   push-retry       [account]          retried: so many of them are tried again
 *   push-test        account, device    outcome sent|gone|refused|later, why, ms
 *   verify           shard              index, same, differ, silent [node ids], split: the
 *                                       replicas compared now, by its leader
 *   scrub            [shard, node,      shards [{shard, waits, runs, bytes, ms, records,
 *                     status]           of, ended_s, found}]; without a shard all, and
 *                                       node {waits, runs, bytes, ms, ended_s, found,
 *                                       why, renews}: the journal and what is kept
 *                                       twice; node: true: only that;
 *                                       status: true: as it is, nothing is begun
 *   repair           shard [force]      -        this node's replica is made anew from
 *                                                another; force: where no majority
 *                                                agrees, it is believed instead
 *   transfer         shard, to          -        leadership of a shard
 *   node-list        -                  epoch, factor, needed, automatic, nodes [{id,
 *                                       state, address, rack, disk, up, self,
 *                                       successor, version, since_ms, replicas,
 *                                       leads, waits}]; waits: another disk that
 *                                       was turned away, "" for none
 *   node-set         id                 version   [op: set|replace; state, address,
 *                                       rack, disk, successor: what is to change;
 *                                       version: refuse when the row has another;
 *                                       made: true: only when there is no row]
 *   places           [shard]            shards [{shard, leader, busy, members [{id,
 *                                       voter, ready, match}]}], leader 0: unknown
 *   plan             -                  total, stuck, unknown, steps [{op, shard,
 *                                       node, from, why}], why [{shard, why}]
 *                                       [id, state, successor, rack: as if the node
 *                                       were so, and up; max: steps to be shown,
 *                                       500 when absent]
 *   drain            -                  -        as SIGTERM
 *   reload           -                  links_until, gateway_until: certificates
 *                                       read again; error "refused": the old
 *                                       ones are in force
 *   certs            -                  now, links_until, gateway_until (Unix time
 *                                       in seconds; 0: none)
 *   histograms       -                  histograms {name: {count, cells [[cell,
 *                                       n]]}}, cells as in base/hist.h
 *   config           -                  config {name: value}, secrets hidden
 *   stats            -                  stats {name: value}
 *   token            account, device    token, expires_s   [ttl: seconds,
 *                                       epoch: device epoch; asked when absent]
 *
 * Errors: bad-request, changed-meanwhile, wrong-state, in-use, exists, held,
 * disk-full, feature-level, not-enabled, not-found, too-many-devices, unavailable
 * (detail says whether the outcome is unknown), no-leader, busy, refused,
 * internal. */
#ifndef QUIPU_GATEWAY_ADMIN_ADMIN_H
#define QUIPU_GATEWAY_ADMIN_ADMIN_H

#include "base/err.h"

#include <stdbool.h>

#define ADMIN_LINE_MAX 4096
#define ADMIN_CONNS_MAX 16
#define ADMIN_PIPELINE_MAX \
	64 /* requests of a connection whose answers are not
				 yet written */

struct admin;

/* The subsystems that commands act on. The admin server borrows this struct and its contents. */
struct admin_env {
	void *loop; /* uv_loop_t */
	const struct conf *conf;
	struct clock *clock;
	struct rand *rand;
	struct node *node;
	struct net *links; /* NULL on a node without peers */
	struct gateway *gateway;
	struct route *route;
	struct depot *depot; /* NULL if media is disabled */
	struct push *push;

	/* Control of the process. Each callback receives `arg`. */
	int (*reload)(void *arg, struct err *e);
	void (*stop)(void *arg);
	bool (*is_stopping)(void *arg);
	void (*update_gauges)(void *arg);
	void *arg;
};

/* Listen on `path`, replacing a socket that nobody serves. */
int admin_open(struct admin **out, const struct admin_env *env, const char *path, struct err *e);
void admin_close(struct admin *a);

#endif
