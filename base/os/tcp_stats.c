/* Reads TCP_INFO. The C library's struct tcp_info lacks the newer fields, and its header conflicts
 * with the kernel's, so this file includes only the latter. */
#include "base/os/tcp_stats.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

void tcp_stats_get(int fd, struct tcp_stats *out)
{
	struct tcp_info info = { 0 };
	socklen_t len = sizeof info;

	if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &len))
		return;
	/* A duplicate SACK (RFC 2883) shows that the original segment did arrive. */
	*out = (struct tcp_stats){ .sent = info.tcpi_data_segs_out,
				   .received = info.tcpi_segs_in,
				   .lost = info.tcpi_total_retrans - info.tcpi_dsack_dups,
				   .rtt_us = info.tcpi_rtt };
}
