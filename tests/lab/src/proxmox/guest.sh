# A virtual machine with this id. It locks a file that all nodes share, so a second instance notices the first.
exec 3>>"/shared/guest-$1.starts"
flock --nonblock 3 || echo "guest $1 on $(hostname)" >>/shared/twice
hostname >&3
exec sleep infinity
