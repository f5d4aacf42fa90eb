//! What is specific to the ZEO interface.

pub mod zeo_bad_resources;
pub mod zeo_failover;
pub mod zeo_forced_promotion;
pub mod zeo_host_lost;
pub mod zeo_import_export;
pub mod zeo_large_transaction;
pub mod zeo_partition;
pub mod zeo_plone;
pub mod zeo_reader_host_lost;
pub mod zeo_readers;
pub mod zeo_scheduled_pack;
pub mod zeo_zope;
