/* Runs the real gateway and media service on each node of the simulated cluster, as quipud does.
 * Only the transports, the media store and the threads for file I/O are simulated. The key files,
 * the SMS log and the staged uploads are real files in the run's directory. */
#include "tests/system/world.h"
#include "base/alloc.h"
#include "base/cluster/slot.h"
#include "consensus/cluster/time_sync.h"
#include "gateway/gateway.h"
#include "gateway/rest/routes.h"
#include "media/cdn/origin.h"
#include "media/service.h"
#include "services/keys/keys.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define JOB_MAX_US (2 * MS)
#define JOBS_MAX 256

struct server {
	struct sim_role role;
	struct sim_node *sn;
	struct gateway *gateway;
	struct media_service *media;
	struct http_port port;
	struct io_workers workers;
	struct disk worker; /* stands for all the workers, and runs their jobs in order */
	struct disk_work *jobs[JOBS_MAX];
	unsigned jobs_added, jobs_run;
};

static struct server servers[SIM_NODES_MAX + 1];
static uv_loop_t loop; /* never waits, except for the thread pool */

/* ---- File I/O of the media service ------------------------------------------------------- */

static void run_next_job(void *arg)
{
	struct server *s = arg;
	struct disk_work *w;

	if (s->jobs_run == s->jobs_added)
		return;
	w = s->jobs[s->jobs_run++ % JOBS_MAX];
	w->run(w);
	w->done(w);
}

static void add_job(struct disk *d, struct disk_work *w)
{
	struct server *s = container_of(d, struct server, worker);

	AN(s->jobs_added - s->jobs_run < JOBS_MAX);
	s->jobs[s->jobs_added++ % JOBS_MAX] = w;
	sim_after(&world.cluster.sim, (int)s->sn->id, random_below(JOB_MAX_US), run_next_job, s);
}

static int report_space(struct disk *d, uint64_t *free_bytes, uint64_t *total, struct err *e)
{
	(void)d;
	(void)e;
	*free_bytes = *total = 1ull << 40;
	return 0;
}

/* ---- The event loop ---------------------------------------------------------------------- */

static struct server *server_of(struct sim_role *role)
{
	return container_of(role, struct server, role);
}

static bool poll_server(struct sim_role *role)
{
	struct server *s = server_of(role);
	bool progress;

	gateway_resume(s->gateway);
	progress = http_port_poll(&s->port);
	/* Work on the thread pool takes no simulated time. */
	for (; loop.active_reqs.count; progress = true)
		uv_run(&loop, UV_RUN_ONCE);
	gateway_flush(s->gateway);
	return progress;
}

static uint64_t server_deadline_us(struct sim_role *role)
{
	uint64_t us = gateway_deadline_us(server_of(role)->gateway);
	uint64_t media_ms = media_service_deadline_ms(server_of(role)->media);

	return media_ms <= us / MS ? media_ms * MS : us;
}

static void tick_server(struct sim_role *role)
{
	struct server *s = server_of(role);

	media_service_tick(s->media, clock_ms(&s->sn->clock));
	gateway_tick(s->gateway);
}

static void close_server(struct sim_role *role)
{
	struct server *s = server_of(role);

	http_port_close(&s->port);
	gateway_close(s->gateway);
	while (s->jobs_run != s->jobs_added)
		run_next_job(s);
	media_service_detach(s->media, false);
	uv_run(&loop, UV_RUN_NOWAIT);
}

static void on_started(void *arg, unsigned node)
{
	struct server *s = &servers[node];
	struct sim_node *sn = s->sn;
	const struct origin_config origin = { .node = sn->node,
					      .clock = node_clock(sn->node),
					      .from = store_sim_for_node(&world.media, node) };
	struct err e;

	(void)arg;
	if (gateway_open(&s->gateway, &loop, origin.clock, &sn->rand, node_client(sn->node),
			 &world.conf, &e)) {
		violation("cannot open the gateway of node %u: %s", node, e.msg);
		return;
	}
	s->media = media_service_attach(&world.conf, &origin);
	s->media->workers = &s->workers;
	s->port.server = gateway_http(s->gateway);
	rest_add_media(s->port.server, s->media, gateway_io(s->gateway), &world.conf);
	s->role = (struct sim_role){ poll_server, server_deadline_us, tick_server, close_server,
				     gateway_session_env(s->gateway) };
	sn->role = &s->role;
}

static void on_down(void *arg, unsigned node)
{
	(void)arg;
	sim_faults_node_down(&world.faults, node);
}

void servers_init(void)
{
	static const struct disk_ops worker_ops = { .work = add_job, .space = report_space };
	int root = open(world.directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC), staging;
	struct conf *c = &world.conf;

	AZ(uv_loop_init(&loop));
	AZ(mkdirat(root, "staging", 0700));
	staging = openat(root, "staging", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	AZ(conf_set(c, "node.data", world.directory, NULL));
	AZ(conf_set(c, "registration.provider", "log", NULL));
	c->node.loops = 1;
	c->gateway.max_connections = 256;
	c->registration.number_codes = c->registration.address_codes = 1000;
	store_sim_init(&world.media, &world.cluster.sim, random_below(UINT64_MAX));
	world.media.keeps_contents = true;
	world.cluster.started = on_started;
	world.cluster.down = on_down;
	for (unsigned i = 1; i <= world.config.nodes; i++) {
		struct server *s = &servers[i];

		s->sn = &world.cluster.nodes[i];
		s->worker.ops = &worker_ops;
		s->workers = (struct io_workers){ .root = root, .staging = staging, .objects = -1 };
		for (unsigned k = 0; k < IO_WORKER_COUNT; k++)
			s->workers.disk[k] = &s->worker;
		http_port_init(&s->port, &world.cluster.sim, (int)i);
		sim_cluster_start(&world.cluster, i);
	}
}

struct http_port *server_port(unsigned node)
{
	return &servers[node].port;
}

/* ---- The operator and the telephone network ---------------------------------------------- */

void server_read_sms(const char *number, char code[8])
{
	char *path = xasprintf("%s/sms.log", world.directory), line[400], to[20], found[8];
	FILE *f = fopen(path, "re");

	AN(f);
	code[0] = 0;
	while (fgets(line, sizeof line, f))
		if (sscanf(line, "{\"to\":\"%19[^\"]\",\"code\":\"%7[0-9]", to, found) == 2 &&
		    !strcmp(to, number))
			memcpy(code, found, sizeof found);
	fclose(f);
	free(path);
}

struct command {
	struct sim_node *sn;
	unsigned generation;
	bool answered;
	int status; /* -1 if the outcome is unknown */
};

static void on_command_done(struct router_call *call, int err, const struct fsm_result *res)
{
	struct command *c = call->arg;

	c->answered = true;
	c->status = err || res->status == ST_DISK_FULL ? -1 : res->status;
	router_free(call->router, call);
}

static bool command_has_ended(void *arg)
{
	const struct command *c = arg;

	return c->answered || c->sn->generation != c->generation;
}

int server_command(uint64_t key, const struct cmd *cmd)
{
	for (;; task_sleep(SECONDS)) {
		struct sim_node *sn = &world.cluster.nodes[1 + random_below(world.config.nodes)];
		struct command c = { sn, sn->generation, false, -1 };
		struct router_call *call = sn->node ? router_alloc(&sn->route) : NULL;

		if (!call)
			continue;
		call->cmd = *cmd;
		call->id = key;
		call->cb = on_command_done;
		call->arg = &c;
		AZ(router_propose(&sn->route, call));
		sim_cluster_poll(&world.cluster, sn->id);
		AN(task_until(command_has_ended, &c, PATIENCE_US));
		if (c.status >= 0)
			return c.status;
	}
}

void server_forge_key_log(struct keylog_label label, uint32_t versions)
{
	struct keys_log_append_request req = { .versions = versions, .value = { 1 } };
	struct buf encoded = BUF_INIT;
	struct cmd cmd;
	uint64_t key = 1;

	while (slot_initial_shard(slot_of_key(key), world.config.node.shards) != KEYLOG_SHARD)
		key++;
	keylog_label_text(&label, req.label);
	cmd = operation_cmd(keys_log_append(&req, NULL), &encoded);
	AZ(server_command(key, &cmd));
	buf_release(&encoded);
}
