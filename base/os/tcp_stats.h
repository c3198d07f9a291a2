/* The kernel's statistics of a TCP connection; see TCP_INFO in tcp(7). */
#ifndef QUIPU_BASE_OS_TCP_STATS_H
#define QUIPU_BASE_OS_TCP_STATS_H

#include <stdint.h>

/* The counters wrap around. */
struct tcp_stats {
	uint32_t sent;	   /* segments with data */
	uint32_t received; /* segments of any kind, including bare acknowledgements */
	uint32_t lost;	   /* retransmissions; decreases when one proves to have been needless */
	uint32_t rtt_us;   /* smoothed, without the time that data spends in the sender's queues */
};

/* Leaves *out unchanged if `fd` is not a TCP socket. */
void tcp_stats_get(int fd, struct tcp_stats *out);

#endif
