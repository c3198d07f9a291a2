/* `quipu-harness tap`: captures loopback TCP traffic on the --gateway ports and searches it for
 * plaintext from the corpus.
 *
 * A phrase can span two segments, so the tail of each segment is prepended to the next one of
 * its flow. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/map.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/correctness/search.h"
#include "tools/quipu-bench/generator/report.h"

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
#define BUFFER_BYTES (512 << 20) /* kernel buffer for packets not yet searched */

struct flow {		   /* one direction of a connection */
	uint32_t next_seq; /* next expected TCP sequence number */
	uint32_t tail_len;
	uint8_t tail[PHRASE_BYTES_MAX - 1];
};

struct tap {
	struct search search;
	struct map flows;
	uint64_t segments, bytes, missed;
	int fd;
};

static volatile sig_atomic_t stop_requested;

static void on_signal(int sig)
{
	(void)sig;
	stop_requested = 1;
}

/* Attaches a BPF filter that accepts only TCP packets to or from the listed ports. */
static int filter_ports(int fd, const char *list)
{
	struct sock_filter f[2 * PORTS_MAX + 8] = {
		BPF_STMT(BPF_LD | BPF_B | BPF_ABS, 9), /* protocol field of the IP header */
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, IPPROTO_TCP, 0, 0),
		BPF_STMT(BPF_LDX | BPF_B | BPF_MSH, 0),
	};
	struct sock_fprog prog = { .filter = f };
	unsigned ports[PORTS_MAX], n = 0, i, direction, at = 3;
	char *copy = xstrdup(list), *save, *t;

	for (t = strtok_r(copy, ",", &save); t && n < PORTS_MAX; t = strtok_r(NULL, ",", &save))
		ports[n++] = (unsigned)strtoul(strrchr(t, ':') ? strrchr(t, ':') + 1 : t, NULL, 10);
	free(copy);
	for (direction = 0; direction < 2; direction++) {
		f[at++] = (struct sock_filter)BPF_STMT(BPF_LD | BPF_H | BPF_IND, 2 * direction);
		for (i = 0; i < n; i++, at++) /* on a match, jump to the final accept */
			f[at] = (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, ports[i],
							     (uint8_t)(2 * n + 5 - at), 0);
	}
	f[1].jf = (uint8_t)(at - 2);
	f[at++] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, 0);
	f[at++] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, SEGMENT_MAX);
	prog.len = (unsigned short)at;
	return setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &prog, sizeof prog);
}

static int tap_open(struct tap *tap)
{
	struct sockaddr_ll address = { .sll_family = AF_PACKET,
				       .sll_protocol = htons(ETH_P_IP),
				       .sll_ifindex = (int)if_nametoindex("lo") };
	int size = BUFFER_BYTES;

	tap->fd = socket(AF_PACKET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	if (tap->fd < 0)
		return -1;
	if (setsockopt(tap->fd, SOL_SOCKET, SO_RCVBUFFORCE, &size, sizeof size) ||
	    filter_ports(tap->fd, tap->search.o->common.gateways))
		return -1;
	return bind(tap->fd, (struct sockaddr *)&address, sizeof address);
}

static void on_segment(struct tap *tap, uint8_t *ip, size_t n)
{
	size_t header_len = (size_t)(ip[0] & 15) * 4, len;
	const uint8_t *tcp = ip + header_len;
	struct flow *f;
	uint32_t seq;
	uint64_t key;
	uint8_t *data;

	if (n < header_len + 20)
		return;
	header_len += (size_t)(tcp[12] >> 4) * 4;
	data = ip + header_len;
	len = n > header_len ? n - header_len : 0;
	if (!len)
		return;
	seq = ntohl(get_u32(tcp + 4));
	tap->segments++;
	tap->bytes += len;
	/* The flow key combines both ports with a hash of both addresses. */
	key = (uint64_t)get_u32(tcp) << 32 | (get_u32(ip + 12) * 31 ^ get_u32(ip + 16));
	f = map_get(&tap->flows, key);
	if (!f) {
		f = xcalloc(1, sizeof *f);
		map_put(&tap->flows, key, f);
	}
	if (f->next_seq != seq)
		f->tail_len = 0;
	/* This overwrites the headers, which are no longer needed. */
	memcpy(data - f->tail_len, f->tail, f->tail_len);
	tap->search.source_matches = 0;
	search_bytes(&tap->search, data - f->tail_len, len + f->tail_len);
	f->next_seq = seq + (uint32_t)len;
	len += f->tail_len;
	data -= f->tail_len;
	f->tail_len = len < sizeof f->tail ? (uint32_t)len : (uint32_t)sizeof f->tail;
	memcpy(f->tail, data + len - f->tail_len, f->tail_len);
}

static void capture_packets(struct tap *tap)
{
	uint8_t *buffer = xmalloc(SEGMENT_MAX + 256);
	struct pollfd pf = { tap->fd, POLLIN, 0 };
	struct tpacket_stats stats;
	socklen_t size = sizeof stats;
	ssize_t n;

	for (;;) {
		n = recv(tap->fd, buffer + 128, SEGMENT_MAX, MSG_DONTWAIT);
		if (n > 20)
			on_segment(tap, buffer + 128, (size_t)n);
		else if (n < 0 && errno != EAGAIN && errno != EINTR)
			break;
		else if (n < 0 && stop_requested)
			break; /* the capture buffer has been drained */
		else if (n < 0)
			poll(&pf, 1, 200);
	}
	if (getsockopt(tap->fd, SOL_PACKET, PACKET_STATISTICS, &stats, &size) == 0)
		tap->missed = stats.tp_drops;
	free(buffer);
}

int bench_tap(const struct harness_options *o)
{
	struct tap *tap = xcalloc(1, sizeof *tap);
	int rv;

	signal(SIGTERM, on_signal);
	signal(SIGINT, on_signal);
	map_init(&tap->flows);
	tap->fd = -1;
	if (search_begin(&tap->search, o, "tap") == 0) {
		tap->search.source = "network traffic";
		if (tap_open(tap)) {
			report_fail(&tap->search.report,
				    "cannot capture loopback traffic (requires CAP_NET_RAW): %s",
				    strerror(errno));
		} else {
			FILE *ready = o->ready_file ? fopen(o->ready_file, "we") : NULL;

			if (ready)
				fclose(ready);
			capture_packets(tap);
		}
		report_u64(&tap->search.report, "segments", tap->segments);
		report_u64(&tap->search.report, "bytes_on_the_wire", tap->bytes);
		report_u64(&tap->search.report, "segments_missed", tap->missed);
		report_u64(&tap->search.report, "found_on_the_wire", tap->search.found);
	}
	if (tap->fd >= 0)
		close(tap->fd);
	MAP_FOREACH(slot, &tap->flows)
		free(slot->val);
	map_release(&tap->flows);
	rv = search_end(&tap->search);
	free(tap);
	return rv;
}
