# Makes a machine of the lab look like a new server.
set -e
disk=$1 log=$2 program=$3 name_server=$4 builder=$5

# Like a server in a cloud, the machine has its default route on a public interface. The others cannot reach that address.
ip link add public type veth peer name uplink
ip address add 198.51.100.2/24 dev public
ip link set uplink up
ip link set public up
ip route add default via 198.51.100.1

# The machine has its own files in these directories.
for directory in /etc /usr/local /var/lib; do
    mkdir -p "/run/upper$directory" "/run/work$directory"
    mount -t overlay overlay -o "lowerdir=$directory,upperdir=/run/upper$directory,workdir=/run/work$directory" "$directory"
done
rm -rf /etc/pannier.d /etc/systemd/system/pannier.service /etc/resolv.conf /usr/local/bin/pannier
mkdir -p /etc/pannier.d /run/systemd/system /var/lib/pannier "$disk/data"
mount --bind "$disk/data" /var/lib/pannier
echo "nameserver $name_server" >/etc/resolv.conf
install "$(dirname "$0")/systemctl.py" /usr/local/bin/systemctl
ln -sf "$builder" /usr/local/bin/docker
ln -s "$log" /run/agent.log

# `install` finds its copy in place. An unoptimised program has 400 MB.
touch /usr/local/bin/pannier
mount --bind "$program" /usr/local/bin/pannier
ln -s "$program" "$disk/pannier"
