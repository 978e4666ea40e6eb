"""Connects the current network namespace to a new one, through a link with a delay and a limited rate.

This does what "tc netem" does, which not every kernel has. It delays IP packets between two TUN devices, so
the windows and the congestion control of TCP are real. In the new namespace, 127.0.0.1 is the far end.

Usage: link.py ROUND_TRIP_MS MEGABITS. It prints a line when the link is up, and ends with its standard input.
"""

import collections
import ctypes
import fcntl
import os
import select
import struct
import subprocess
import sys
import time

DELAY = float(sys.argv[1]) / 2000
BYTES_PER_SECOND = float(sys.argv[2]) * 1e6 / 8
# A packet is dropped if it would have to wait this long for the link.
MAX_QUEUE_SECONDS = 0.1
NEAR_ADDRESS = "192.0.2.1"

CLONE_NEWNET = 0x40000000
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2


def open_device(*commands):
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"distant", IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
    # With offloading, up to 64 kB of segments arrive as one packet, so the link needs little processor time.
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    with open("/proc/sys/net/ipv4/conf/distant/route_localnet", "w") as setting:
        setting.write("1")
    for command in ("link set distant up txqueuelen 10000", *commands):
        subprocess.run(["ip", *command.split()], check=True)
    return device


class Direction:
    def __init__(self, source, target):
        self.source, self.target = source, target
        self.packets = collections.deque()
        self.busy_until = 0

    def receive(self):
        while True:
            try:
                packet = os.read(self.source, 66000)
            except BlockingIOError:
                return
            now = time.monotonic()
            if self.busy_until - now < MAX_QUEUE_SECONDS:
                self.busy_until = max(self.busy_until, now) + len(packet) / BYTES_PER_SECOND
                self.packets.append((self.busy_until + DELAY, packet))

    def deliver(self):
        while self.packets and self.packets[0][0] <= time.monotonic():
            os.write(self.target, self.packets.popleft()[1])


far = open_device(f"route add {NEAR_ADDRESS} dev distant")
if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
    sys.exit("cannot create a network namespace")
near = open_device(f"address add {NEAR_ADDRESS} dev distant", f"route add 127.0.0.1 dev distant src {NEAR_ADDRESS}")
directions = [Direction(near, far), Direction(far, near)]
# The link must keep its pace while the programs at its ends use all processors.
os.nice(-20)
print("up", flush=True)

while True:
    due = [direction.packets[0][0] for direction in directions if direction.packets]
    timeout = max(0, min(due) - time.monotonic()) if due else None
    if sys.stdin in select.select([near, far, sys.stdin], [], [], timeout)[0]:
        break
    for direction in directions:
        direction.receive()
        direction.deliver()
