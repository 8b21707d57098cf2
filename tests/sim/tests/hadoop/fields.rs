//! Tests for request fields that only some clients send, or that some leave out.

use super::{cluster, exception_class, run, run_on, run_with};
use hadal_env::Clock;
use hadal_hadoop::client::{
    CacheDirectiveInfoProto, DatanodeReportType, EmptyProto, GetAdditionalDatanodeRequestProto,
    GetDatanodeReportRequestProto, GetDatanodeReportResponseProto, ListCacheDirectivesRequestProto,
    ModifyCacheDirectiveRequestProto, UpdatePipelineRequestProto,
};
use hadal_hadoop::client_datanode::{GetVolumeReportResponseProto, PROTOCOL};
use hadal_hadoop::exception;
use hadal_hadoop::hdfs::StorageTypeProto::{Archive, Disk, Ssd};
use hadal_hadoop::transfer::{
    OpTransferBlockProto, OpWriteBlockProto, Operation, PacketHeaderProto, PipelineAckProto,
};
use sim::daemons::{SUPERUSER, use_all_storage_types};
use sim::hadoop::{JAVA_CHECKSUM, header_of, write_request};

#[test]
fn storage_types_without_ids_reach_every_node_of_a_pipeline() {
    let cluster = cluster(Default::default(), Default::default())
        .tune_datanode(|_, config| use_all_storage_types(config));
    run_on(&cluster.datanodes(4), async |scene| {
        let mut block = scene.new_block("/f", 4).await;
        let types = [Ssd, Archive, Ssd, Archive].map(i32::from);
        let write = Operation::WriteBlock(Box::new(OpWriteBlockProto {
            targets: block.locs[1..3].to_vec(),
            storage_type: Some(types[0]),
            target_storage_types: types[1..3].to_vec(),
            storage_id: None,
            target_storage_ids: Vec::new(),
            ..write_request(&block, JAVA_CHECKSUM)
        }));
        let mut pipeline = scene.to(&block.locs[0]).await;
        pipeline.request(&write).await.unwrap();
        let (header, data) = (PacketHeaderProto::default(), [7; 700]);
        pipeline
            .send_packet(header, &JAVA_CHECKSUM.compute(&data), &data)
            .await
            .unwrap();
        let ack: PipelineAckProto = pipeline.message().await.unwrap();
        assert_eq!(ack, PipelineAckProto::new(0, 3));
        drop(pipeline);

        block.b.num_bytes = Some(700);
        let transfer = Operation::TransferBlock(Box::new(OpTransferBlockProto {
            header: header_of(&block),
            targets: block.locs[3..].to_vec(),
            target_storage_types: types[3..].to_vec(),
            target_storage_ids: Vec::new(),
        }));
        let mut source = scene.to(&block.locs[0]).await;
        source.request(&transfer).await.unwrap();

        // The NameNode would only repeat the storages that it chose.
        for (node, expected) in block.locs.iter().zip(types) {
            let mut admin = scene.to(node).await;
            admin.greet(SUPERUSER).await.unwrap();
            admin
                .send_call((1, 0), PROTOCOL, "getVolumeReport", &EmptyProto {})
                .await
                .unwrap();
            let report: GetVolumeReportResponseProto = admin.response().await.unwrap();
            let used = report.volume_info.iter().filter(|it| it.num_blocks > 0);
            let mut used: Vec<_> = used.map(|it| it.storage_type).collect();
            // The file that the setup wrote is on DISK.
            used.retain(|it| *it != i32::from(Disk));
            assert_eq!(used, [expected]);
        }
    });
}

#[test]
fn namenode_rejects_a_pipeline_without_storage_ids() {
    run(0, async |scene| {
        let mut java = scene.java("ann");
        let update = UpdatePipelineRequestProto {
            new_nodes: vec![Default::default()],
            ..Default::default()
        };
        let extend = GetAdditionalDatanodeRequestProto {
            existings: vec![Default::default()],
            ..Default::default()
        };
        for outcome in [
            java.call::<EmptyProto>("updatePipeline", &update).await,
            java.call("getAdditionalDatanode", &extend).await,
        ] {
            assert_eq!(exception_class(outcome), exception::HADOOP_ILLEGAL_ARGUMENT);
        }
    });
}

#[test]
fn unknown_cache_directive_gets_the_errors_of_hdfs() {
    run(0, async |scene| {
        let mut java = scene.java("impala");
        let mut list = ListCacheDirectivesRequestProto::default();
        java.call::<EmptyProto>("listCacheDirectives", &list)
            .await
            .unwrap();
        let info = CacheDirectiveInfoProto { id: Some(7) };
        list.filter = info;
        let modify = ModifyCacheDirectiveRequestProto { info };
        let outcomes = [
            java.call::<EmptyProto>("listCacheDirectives", &list).await,
            java.call("modifyCacheDirective", &modify).await,
            java.call("removeCacheDirective", &info).await,
        ];
        assert_eq!(
            outcomes.map(|it| it.unwrap_err().to_string()),
            [
                "org.apache.hadoop.fs.InvalidRequestException: Did not find requested id 7",
                "org.apache.hadoop.fs.InvalidRequestException: No directive with ID 7 found.",
                "org.apache.hadoop.fs.InvalidRequestException: No directive with ID 7 found.",
            ]
        );
    });
}

#[test]
fn datanode_report_has_the_time_of_the_last_block_report() {
    let mut options = hadal_hadoop_namenode::Options::default();
    options.access.remote_superuser = true;
    run_with(1, options, async |scene| {
        let (env, mut java) = (&scene.env, scene.java(SUPERUSER));
        let started_ms = env.wall_ms();
        env.sleep_until(env.now().after_ms(20_000)).await;
        let request = GetDatanodeReportRequestProto {
            r#type: DatanodeReportType::Live.into(),
        };
        let report: GetDatanodeReportResponseProto =
            java.call("getDatanodeReport", &request).await.unwrap();
        let reported_ms = report.di[0].last_block_report_time.unwrap();
        assert!(reported_ms.abs_diff(started_ms) < 10_000, "{report:?}");
    });
}
