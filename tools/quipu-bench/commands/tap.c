/* tap: every TCP segment on loopback that goes to or comes from one of --gateway, searched
 * for what people wrote as it passes.  A text may begin in one segment and end in the next,
 * so the end of each is kept and goes in front of what follows it. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/map.h"
#include "tools/quipu-bench/commands/search.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <net/if.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define PORTS_MAX 32
#define SEGMENT_MAX 65536
#define BUFFER_BYTES (512 << 20) /* of the kernel: who is searched through waits there */

struct flow {	       /* one direction of a connection */
	uint32_t next; /* sequence number */
	uint32_t n;
	uint8_t tail[PHRASE_BYTES_MAX - 1];
};

struct tap {
	struct search s;
	struct map flows;
	uint64_t segments, bytes, missed;
	int fd;
};

static volatile sig_atomic_t over;

static void on_signal(int sig)
{
	(void)sig;
	over = 1;
}

/* Others on this machine talk too: only our ports, judged by the kernel. */
static int filter_ports(int fd, const char *list)
{
	struct sock_filter f[2 * PORTS_MAX + 8] = {
		BPF_STMT(BPF_LD | BPF_B | BPF_ABS, 9), /* of the IP header: protocol */
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, IPPROTO_TCP, 0, 0),
		BPF_STMT(BPF_LDX | BPF_B | BPF_MSH, 0),
	};
	struct sock_fprog prog = { .filter = f };
	unsigned ports[PORTS_MAX], n = 0, i, way, at = 3;
	char *copy = xstrdup(list), *save, *t;

	for (t = strtok_r(copy, ",", &save); t && n < PORTS_MAX; t = strtok_r(NULL, ",", &save))
		ports[n++] = (unsigned)strtoul(strrchr(t, ':') ? strrchr(t, ':') + 1 : t, NULL, 10);
	free(copy);
	for (way = 0; way < 2; way++) {
		f[at++] = (struct sock_filter)BPF_STMT(BPF_LD | BPF_H | BPF_IND, 2 * way);
		for (i = 0; i < n; i++, at++) /* to the last statement */
			f[at] = (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, ports[i],
							     (uint8_t)(2 * n + 5 - at), 0);
	}
	f[1].jf = (uint8_t)(at - 2);
	f[at++] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, 0);
	f[at++] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, SEGMENT_MAX);
	prog.len = (unsigned short)at;
	return setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &prog, sizeof prog);
}

static int tap_open(struct tap *w)
{
	struct sockaddr_ll here = { .sll_family = AF_PACKET,
				    .sll_protocol = htons(ETH_P_IP),
				    .sll_ifindex = (int)if_nametoindex("lo") };
	int size = BUFFER_BYTES;

	w->fd = socket(AF_PACKET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	if (w->fd < 0)
		return -1;
	if (setsockopt(w->fd, SOL_SOCKET, SO_RCVBUFFORCE, &size, sizeof size) ||
	    filter_ports(w->fd, w->s.o->gateways))
		return -1;
	return bind(w->fd, (struct sockaddr *)&here, sizeof here);
}

static void on_segment(struct tap *w, uint8_t *ip, size_t n)
{
	size_t head = (size_t)(ip[0] & 15) * 4, len;
	const uint8_t *tcp = ip + head;
	struct flow *f;
	uint32_t seq;
	uint64_t key;
	uint8_t *data;

	if (n < head + 20)
		return;
	head += (size_t)(tcp[12] >> 4) * 4;
	data = ip + head;
	len = n > head ? n - head : 0;
	if (!len)
		return;
	seq = ntohl(get_u32(tcp + 4));
	w->segments++;
	w->bytes += len;
	/* The addresses of loopback differ in their last three bytes. */
	key = (uint64_t)get_u32(tcp) << 32 | (get_u32(ip + 12) * 31 ^ get_u32(ip + 16));
	f = map_get(&w->flows, key);
	if (!f) {
		f = xcalloc(1, sizeof *f);
		map_put(&w->flows, key, f);
	}
	if (f->next != seq)
		f->n = 0;
	/* In front of the data are headers, which have been read. */
	memcpy(data - f->n, f->tail, f->n);
	w->s.said = 0;
	search_bytes(&w->s, data - f->n, len + f->n);
	f->next = seq + (uint32_t)len;
	len += f->n;
	data -= f->n;
	f->n = len < sizeof f->tail ? (uint32_t)len : (uint32_t)sizeof f->tail;
	memcpy(f->tail, data + len - f->n, f->n);
}

static void listen_on(struct tap *w)
{
	uint8_t *room = xmalloc(SEGMENT_MAX + 256);
	struct pollfd pf = { w->fd, POLLIN, 0 };
	struct tpacket_stats stats;
	socklen_t size = sizeof stats;
	ssize_t n;

	for (;;) {
		n = recv(w->fd, room + 128, SEGMENT_MAX, MSG_DONTWAIT);
		if (n > 20)
			on_segment(w, room + 128, (size_t)n);
		else if (n < 0 && errno != EAGAIN && errno != EINTR)
			break;
		else if (n < 0 && over)
			break; /* and everything that came before was read */
		else if (n < 0)
			poll(&pf, 1, 200);
	}
	if (getsockopt(w->fd, SOL_PACKET, PACKET_STATISTICS, &stats, &size) == 0)
		w->missed = stats.tp_drops;
	free(room);
}

int bench_tap(const struct options *o)
{
	struct tap *w = xcalloc(1, sizeof *w);
	int rv;

	signal(SIGTERM, on_signal);
	signal(SIGINT, on_signal);
	map_init(&w->flows);
	w->fd = -1;
	if (search_begin(&w->s, o, "tap") == 0) {
		w->s.where = "on the wire";
		if (tap_open(w)) {
			report_fail(&w->s.r, "listening on loopback needs CAP_NET_RAW: %s",
				    strerror(errno));
		} else {
			FILE *begun = o->begun ? fopen(o->begun, "we") : NULL;

			if (begun)
				fclose(begun);
			listen_on(w);
		}
		report_u64(&w->s.r, "segments", w->segments);
		report_u64(&w->s.r, "bytes_on_the_wire", w->bytes);
		report_u64(&w->s.r, "segments_missed", w->missed);
		report_u64(&w->s.r, "found_on_the_wire", w->s.found);
	}
	if (w->fd >= 0)
		close(w->fd);
	MAP_FOREACH(slot, &w->flows)
		free(slot->val);
	map_release(&w->flows);
	rv = search_end(&w->s);
	free(w);
	return rv;
}
