# The prices that `towpath cost` uses by default. Copy this file, enter your own, and pass it with --prices.
date: 2026-12-01
source: AWS list prices in us-east-1, as quoted by third parties; the hourly rate of an engineer is an estimate
currency: USD
broker_per_hour: 0.096            # EC2 m6i.large
broker_mb_per_second: 98          # its baseline network bandwidth
disk_per_gb_month: 0.08           # EBS gp3
between_zones_per_gb: 0.02        # 0.01 in each direction
replication_is_free: false        # true on Amazon MSK, which `cost FAMILY` also recognizes by itself
object_per_gb_month: 0.023        # S3 Standard
put_per_1000: 0.005
get_per_1000: 0.0004
wal_put_per_1000: 0.00113         # S3 Express One Zone, for a separate WAL store
wal_upload_per_gb: 0.0032
engineer_per_hour: 100
