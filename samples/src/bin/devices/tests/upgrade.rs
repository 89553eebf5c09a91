//! Starts on the data of the previous release, in which heartbeats set a timer.

use std::sync::Arc;

use abide::testing::World;

use super::{MINUTE, offline};
use crate::device::Device;
use crate::pager::LogPager;
use crate::server;

mod previous {
    use abide::prelude::*;

    #[object(index(by_status(is_online, site), public))]
    pub(super) struct Device {
        is_online: bool,
        site: String,
    }

    #[handlers]
    impl Device {
        fn heartbeat(&mut self, cx: &mut Turn) {
            self.site = "berlin".to_owned();
            self.is_online = true;
            cx.object::<Device>(cx.key()).go_offline().set_timer("silence", Duration::from_secs(30));
        }

        fn go_offline(&mut self, _cx: &mut Turn) {
            self.is_online = false;
        }
    }
}

#[abide::test(bind(previous::Device))]
async fn device_stored_as_online_is_offline_until_it_connects(world: World) {
    let client = world.client();
    client.object::<previous::Device>("a").heartbeat().await.unwrap();
    world.deploy(server(Arc::new(LogPager)).into_world()).await;
    world.advance(MINUTE).await;
    assert_eq!(offline(&client).await, ["a"]);
    assert!(world.unfinished().is_empty());

    let _room = client.object::<Device>("a").connections().join(()).await.unwrap();
    world.advance(MINUTE).await;
    assert!(offline(&client).await.is_empty());
}
