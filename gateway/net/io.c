/* Counts the file descriptors that the gateway's clients occupy. */
#include "base/assert.h"
#include "base/server/metric.h"
#include "gateway/net/io.h"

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

uint32_t io_connections(const struct io_context *io)
{
	return io->n_sockets + atomic_load(&io->n_on_other_loops);
}

uint32_t io_slots_used(const struct io_context *io)
{
	return io_connections(io) + io->reserved_fds;
}

bool io_is_full(const struct io_context *io)
{
	return io_slots_used(io) - io->n_unadmitted >= io->max_slots;
}
