/* Counts the file descriptors that clients occupy. */
#include "gateway/net/io.h"
#include "base/assert.h"
#include "base/metric.h"

void io_socket_opened(struct io_context *io)
{
	io->n_sockets++;
	metric_set(M_CONNECTIONS, io->n_sockets);
}

void io_socket_closed(struct io_context *io)
{
	AN(io->n_sockets > 0);
	io->n_sockets--;
	metric_set(M_CONNECTIONS, io->n_sockets);
}

uint32_t io_slots_used(const struct io_context *io)
{
	return io->n_sockets + io->reserved_fds;
}
